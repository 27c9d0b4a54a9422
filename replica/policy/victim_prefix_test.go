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
