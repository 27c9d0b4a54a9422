package policy

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

const cacheLimit = 4 << 20

// cache is an index without values that evicts by a Policy, in the time of a bubble: 20 commands take a millisecond.
type cache struct {
	room.Store // of its methods, only the two below are called
	x          index.Index
	account    room.Account
	p          Policy
	v          attune.Version
	bytes      int64
	commands   int
	evicted    int // live items
}

func (c *cache) Used() int64                    { return c.bytes }
func (c *cache) Footprint(key, value int) int64 { return int64(key + value) }

func newCache(e Eviction) *cache {
	c := new(cache)
	c.x.Init(index.Options{})
	c.account.Init(&c.x, nil, c.p.Evicts, c.p.CheckFull)
	c.account.Attach(c, room.Memory)
	c.p.Init(Options{Index: &c.x, Room: &c.account, Eviction: e, Proposing: func(attune.Change) {}})
	c.account.SetLimit(cacheLimit)
	return c
}

func inBubble(t *testing.T, test func(t *testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // after the epoch of entries
		test(t)
	})
}

func (c *cache) tick() {
	c.commands++
	if c.commands%20 == 0 {
		time.Sleep(time.Millisecond)
	}
}

func (c *cache) set(text string, size int) { c.setUntil(text, size, 0) }

func (c *cache) get(text string) {
	c.tick()
	c.x.WithItem(index.Key64(c.x.Hash([]byte(text))), func(e *index.Entry) { c.p.NoteRead(e, c.x.Now()) })
}

// setUntil adds the item of a new key.
func (c *cache) setUntil(text string, size int, expires int64) {
	c.tick()
	c.v++
	h := c.x.Hash([]byte(text))
	s := c.x.Segment(h)
	e, edit := c.x.Add(s, h)
	c.x.Set(s, e, &attune.Item{Version: c.v, Stored: c.v, CAS: uint64(c.v), Size: size, Expires: expires}, len(text))
	c.p.NoteWrite(s, e, 0, c.x.Now())
	c.x.Commit(s, e, edit)
	c.bytes += e.Bytes()
	for c.account.Over() {
		victim, ok := c.p.Victim(h)
		if !ok {
			return
		}
		c.remove(victim.Key.Hash)
	}
}

func (c *cache) remove(h attune.KeyHash) {
	s := c.x.Segment(h)
	e, i := s.Find(h)
	live := !c.x.IsDead(e, c.x.Now())
	if live {
		c.evicted++
	}
	c.p.NoteRemoval(s, e, live, c.x.Now())
	c.bytes -= e.Bytes()
	c.x.Remove(s, i)
}

// One item in a hundred has expired, too few for a sample to have one.
func TestExpiredItemsGoBeforeAnyLiveOne(t *testing.T) {
	for _, policy := range []Eviction{Adaptive, LRU, None} {
		inBubble(t, func(t *testing.T) {
			c := newCache(policy)
			const items = 3000
			for i := range items {
				var expires int64
				if i%100 == 99 {
					expires = time.Now().Add(time.Second).UnixMilli()
				}
				c.setUntil(fmt.Sprint(i), 500, expires)
			}
			time.Sleep(2 * time.Second)
			c.x.Flush(10)
			for range items/100 + 10 {
				victim, ok := c.p.Victim(attune.KeyHash{})
				if !ok {
					t.Fatalf("%v: no victim", policy)
				}
				if e, _ := c.x.Segment(victim.Key.Hash).Find(victim.Key.Hash); e.Version() != victim.Prior {
					t.Fatalf("%v: the victim has another version", policy)
				}
				c.remove(victim.Key.Hash)
			}
			if c.evicted != 0 {
				t.Errorf("%v: %d live items were evicted", policy, c.evicted)
			}
			if _, ok := c.p.Victim(attune.KeyHash{}); ok != (policy != None) {
				t.Errorf("%v: a live victim: %v", policy, ok)
			}
		})
	}
}

func TestReportedReadsFollowEvictions(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(Adaptive)
		c.p.LogReads()
		written := 0
		reported := func(writes, reads int) int {
			for range writes {
				written++
				c.set(fmt.Sprint(written), 1000)
			}
			time.Sleep(time.Millisecond)
			for i := range reads {
				c.get(fmt.Sprint(written - i%100))
			}
			return len(c.p.TakeReads()) / readLen
		}
		if n := reported(1000, 1000); n != 0 {
			t.Errorf("%d reads are reported while there is room", n)
		}
		if n := reported(5000, 10_000); n != 100 {
			t.Errorf("%d reads of 100 keys are reported", n)
		}
		if n := reported(0, 10_000); n != 0 {
			t.Errorf("%d reads are reported without evictions", n)
		}
		if n := testing.AllocsPerRun(100, func() { c.p.reads.add(attune.KeyHash{}) }); n != 0 {
			t.Errorf("reporting a read allocates %v times", n)
		}
	})
}

// Whatever a peer sends about use, the replicated state stays.
func FuzzMergeUse(f *testing.F) {
	c := newCache(Adaptive)
	for i := range 20 {
		c.set(fmt.Sprint(i), 10)
		c.get(fmt.Sprint(i))
	}
	var use bytes.Buffer
	if err := c.p.WriteUse(&use); err != nil || use.Len() < 20*useLen {
		f.Fatal(use.Len(), err)
	}
	f.Add(use.Bytes())
	f.Add(append(use.Bytes()[:readLen:readLen], 0xff, 0xff, 0xff, 0xff, 0xff, 0))
	digest := c.x.Digest()
	f.Fuzz(func(t *testing.T, b []byte) {
		c.p.MergeReads(b)
		if err := c.p.MergeUse(bytes.NewReader(b)); (err != nil) != (len(b)%useLen != 0) {
			t.Errorf("%d bytes: %v", len(b), err)
		}
		if c.x.Digest() != digest {
			t.Error("the state has changed")
		}
	})
}

// A flush whose items are gone makes the evictions of a pipeline search in vain.
func TestEvictionsShareOneSearchForDeadItems(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items, evictions = 3 * deadReach, 10
		time.Sleep(30 * 365 * 24 * time.Hour) // to after the epoch of entries
		c := newCache(Adaptive)
		c.account.SetLimit(0)
		for i := range items {
			c.set(fmt.Sprint(i), 1)
		}
		c.remove(c.x.Hash([]byte("0")))
		c.x.Flush(1)
		for range evictions {
			c.p.Victim(attune.KeyHash{})
		}
		searched := int(c.p.victims.dead.Segment()) * items / index.Segments
		if searched == 0 || searched > deadReach+2*evictions*index.WalkChunk {
			t.Errorf("%d entries were searched", searched)
		}
	})
}

// The spare room holds the pages of 100 ms, and a pass over all sessions at deadPace would take twice as long.
func TestExpiredItemsGoFirstInALargeCache(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const sessions, pageBytes = 200 * deadPace, 50_000
		c := newCache(Adaptive)
		c.account.SetLimit(0)
		for i := range sessions {
			c.setUntil(fmt.Sprint("session", i), 10, time.Now().Add(time.Hour).UnixMilli())
		}
		c.account.SetLimit(c.account.Usage() + 100*pageBytes)
		for i := range 2000 {
			c.setUntil(fmt.Sprint("page", i), pageBytes, time.Now().UnixMilli()+10+int64(i%40))
			time.Sleep(time.Millisecond)
		}
		if c.evicted > 0 {
			t.Errorf("%d live items were evicted", c.evicted)
		}
	})
}

func TestMiniatureHasTheLeastAge(t *testing.T) {
	const holds, tokens = 1000, 100_000
	var m Miniature
	m.Configure(Adaptive, holds*100)
	random := rand.New(rand.NewPCG(1, 2))
	for written, now := 0, int64(index.Epoch); written < 5*holds; now++ {
		key := int(math.Pow(tokens, random.Float64())) // roughly a zipf law
		if m.Read(key, now) {
			continue
		}
		m.Store(key, uint64(key), 100, 0, now)
		m.Store(tokens+written, uint64(tokens+written), 100, 0, now)
		written += 2
		if due := written - holds*48/100; due >= 0 && !m.Has(tokens+due, now) {
			t.Fatalf("token %d is evicted", due)
		}
	}
}
