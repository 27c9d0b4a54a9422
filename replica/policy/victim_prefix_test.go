package policy

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/replica/index"
)

// flushPrefix adds the rule for a prefix.
func (c *cache) flushPrefix(t *testing.T, prefix string) {
	rule, err := c.x.PrefixRule([]byte(prefix))
	if err != nil {
		t.Fatal(err)
	}
	c.v++
	rule.Stamp(c.v)
	c.x.SetRule(c.x.Segment(rule.Key.Hash), &rule)
}

func TestFrequentSmallFlushesCostAWriteFewKeys(t *testing.T) {
	for _, setsPerFlush := range []int{10, 2000} {
		inBubble(t, func(t *testing.T) {
			const itemBytes, sets, setsPerMilli = 50, 10_000, 2
			c := newCache(Adaptive)
			for i := 0; c.evicted == 0; i++ {
				c.set(fmt.Sprint("old", i), itemBytes)
			}
			read, key := 0, []byte("login")
			c.p.key = func(*index.Entry) []byte {
				read++
				return key
			}
			for i := range sets {
				if i%setsPerFlush == 0 {
					c.flushPrefix(t, fmt.Sprint("page", i))
				}
				c.set(fmt.Sprint("new", i), itemBytes)
				time.Sleep(time.Millisecond / setsPerMilli)
			}
			if read < deadReach/2 || read > deadReach+5*sets {
				t.Errorf("with a flush for %d sets, %d sets have read %d keys", setsPerFlush, sets, read)
			}
		})
	}
}

// One entry in 400 is flushed, and these entries have most of the bytes.
func TestFewLargeFlushedItemsGoBeforeLiveOnes(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const loginBytes, pageBytes, pages, loginsPerPage = 10, 50_000, 200, 400
		c := newCache(Adaptive)
		c.account.SetLimit(0)
		c.p.key = func(e *index.Entry) []byte {
			if e.Size() == pageBytes {
				return []byte("page:")
			}
			return []byte("login")
		}
		for i := range pages * loginsPerPage {
			c.set(fmt.Sprint("login", i), loginBytes)
		}
		for i := range pages {
			c.set(fmt.Sprint("page:", i), pageBytes)
		}
		usage, _ := c.account.Fill()
		c.account.SetLimit(usage + pageBytes)
		c.flushPrefix(t, "page:")
		logins := c.countOfSize(loginBytes)
		for i := range pages * 9 / 10 {
			c.set(fmt.Sprint("new", i), pageBytes-1)
		}
		if lost := logins - c.countOfSize(loginBytes); lost > 0 {
			t.Errorf("%d of %d logins were evicted", lost, logins)
		}
	})
}

func (c *cache) countOfSize(size int) (n int) {
	for pass := new(index.Pass); !pass.Done(); {
		c.x.Walk(pass, index.WalkChunk, func(_ *index.Segment, e *index.Entry, _ uint32) {
			if e.Size() == size {
				n++
			}
		})
	}
	return n
}
