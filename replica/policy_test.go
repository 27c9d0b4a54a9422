package replica

import (
	"bytes"
	"container/list"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/fakestore"
)

const cacheLimit = 4 << 20

// cache drives a replica as an engine does, in the time of a bubble: 20 commands take a millisecond.
type cache struct {
	r        *Replica
	v        attune.Version
	commands int
}

func inBubble(t *testing.T, test func(t *testing.T)) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))) // after the epoch of entries
		test(t)
	})
}

func newCache(e Eviction) *cache {
	return &cache{r: Open(Options{Backend: fakestore.NewMemory(), MemoryLimit: cacheLimit, Eviction: e})}
}

func (c *cache) tick() {
	c.commands++
	if c.commands%20 == 0 {
		time.Sleep(time.Millisecond)
	}
}

func (c *cache) get(text string) bool {
	c.tick()
	return c.r.Peek(keyOf(c.r, text), true).Version != 0
}

var filler = strings.Repeat("x", 256<<10)

func (c *cache) set(text string, size int) { c.setUntil(text, size, 0) }

func (c *cache) setUntil(text string, size int, expires int64) {
	c.tick()
	c.v++
	change := put(keyOf(c.r, text), c.v, filler[:size])
	change.Item.Expires = expires
	_, _ = c.r.Apply(change)
	for c.r.Room.Over() {
		victim, ok := c.r.Victim(change.Key.Hash)
		if !ok {
			return
		}
		c.v++
		victim.Stamp(c.v)
		_, _ = c.r.Apply(&victim)
	}
}

// lru is exact LRU, with the same overhead for an item.
type lru struct {
	order list.List // of lruItem
	at    map[string]*list.Element
	used  int
}

type lruItem struct {
	text string
	size int
}

func (l *lru) get(text string) bool {
	e, ok := l.at[text]
	if ok {
		l.order.MoveToFront(e)
	}
	return ok
}

func (l *lru) set(text string, size int) {
	const overhead, slack = 80, 512 << 10 // of an entry, and of the index
	l.at[text] = l.order.PushFront(lruItem{text, size + overhead})
	l.used += size + overhead
	for l.used > cacheLimit-slack {
		oldest := l.order.Remove(l.order.Back()).(lruItem)
		delete(l.at, oldest.text)
		l.used -= oldest.size
	}
}

// player plays a load against a cache, and counts the misses.
type player struct {
	store interface {
		get(text string) bool
		set(text string, size int)
	}
	rand          *rand.Rand
	misses, bytes int
}

// sizeOf gives keys sizes by a log-normal law, with a mean of about 550 bytes.
func sizeOf(key int) int {
	return int(400 * math.Exp(0.8*rand.New(rand.NewPCG(uint64(key), 7)).NormFloat64()))
}

func (p *player) get(key int) bool {
	hit := p.store.get(fmt.Sprint(key))
	if !hit {
		p.misses++
		p.bytes += sizeOf(key)
	}
	return hit
}

func (p *player) set(key int) { p.store.set(fmt.Sprint(key), sizeOf(key)) }

func (p *player) lookAside(key int) {
	if !p.get(key) {
		p.set(key)
	}
}

// skewed draws from 100,000 keys by a zipf law of exponent 1, roughly.
func (p *player) skewed() int { return int(math.Pow(100_000, p.rand.Float64())) }

// The cache holds about 5,800 items of these loads.
var loads = []struct {
	name string
	most float64 // misses, in relation to those of exact LRU
	step func(p *player, i int)
}{
	{"zipf", 0.92, func(p *player, i int) { p.lookAside(p.skewed()) }},
	{"zipf and scans", 0.97, func(p *player, i int) {
		if i%50_000 < 40_000 {
			p.lookAside(p.skewed())
		} else {
			p.lookAside(1e6 + i)
		}
	}},
	{"a working set that drifts", 1.03, func(p *player, i int) { p.lookAside(1e6 + i/8 - int(2000*p.rand.ExpFloat64())) }},
	{"a working set that is replaced", 1.05, func(p *player, i int) { p.lookAside(i/40_000*4000 + p.rand.IntN(4000)) }},
	{"tokens that are read once", 1.1, func(p *player, i int) {
		if i%2 == 0 {
			p.set(i / 2)
		} else {
			p.get(i/2 - 2500)
		}
	}},
	{"tokens that begin after zipf", 1, func(p *player, i int) {
		p.lookAside(p.skewed())
		if i > 60_000 && i%8 == 0 {
			p.set(1e6 + i)
			p.get(1e6 + i - 6400)
		}
	}},
}

func TestMissesAgainstExactLRU(t *testing.T) {
	for _, load := range loads {
		t.Run(load.name, func(t *testing.T) {
			t.Parallel()
			play := func(p *player) *player {
				p.rand = rand.New(rand.NewPCG(1, 2))
				for i := range 160_000 {
					load.step(p, i)
				}
				return p
			}
			inBubble(t, func(t *testing.T) {
				exact := play(&player{store: &lru{at: map[string]*list.Element{}}})
				for policy, most := range map[Eviction]float64{Adaptive: load.most, LRU: 1.25} {
					p := play(&player{store: newCache(policy)})
					misses, bytes := float64(p.misses)/float64(exact.misses), float64(p.bytes)/float64(exact.bytes)
					t.Logf("%v: misses %.3f, missed bytes %.3f", policy, misses, bytes)
					if misses > most || bytes > most+0.1 {
						t.Errorf("%v: want at most %.2f", policy, most)
					}
				}
			})
		})
	}
}

func TestLargeItemsInUseStay(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(Adaptive)
		p := player{store: c, rand: rand.New(rand.NewPCG(1, 2))}
		c.set("large", len(filler))
		for i := range 100_000 {
			p.lookAside(p.skewed())
			if i%2000 == 0 && !c.get("large") {
				t.Fatalf("evicted after %d commands", i)
			}
		}
	})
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
			c.r.Flush(10)
			for range items/100 + 10 {
				victim, ok := c.r.Victim(attune.KeyHash{})
				if !ok {
					t.Fatalf("%v: no victim", policy)
				}
				c.v++
				victim.Stamp(c.v)
				mustApply(t, c.r, &victim)
			}
			if st := c.r.Stats(); st.Evicted != 0 {
				t.Errorf("%v: %d live items were evicted", policy, st.Evicted)
			}
			if _, ok := c.r.Victim(attune.KeyHash{}); ok != (policy != None) {
				t.Errorf("%v: a live victim: %v", policy, ok)
			}
		})
	}
}

func TestReportedReadsFollowEvictions(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(Adaptive)
		c.r.LogReads()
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
			return len(c.r.TakeReads()) / readLen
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
		if n := testing.AllocsPerRun(100, func() { c.r.reads.add(attune.KeyHash{}) }); n != 0 {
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
	if err := c.r.WriteUse(&use); err != nil || use.Len() < 20*useLen {
		f.Fatal(use.Len(), err)
	}
	f.Add(use.Bytes())
	f.Add(append(use.Bytes()[:readLen:readLen], 0xff, 0xff, 0xff, 0xff, 0xff, 0))
	digest := c.r.Index.Digest()
	f.Fuzz(func(t *testing.T, b []byte) {
		c.r.MergeReads(b)
		if err := c.r.MergeUse(bytes.NewReader(b)); (err != nil) != (len(b)%useLen != 0) {
			t.Errorf("%d bytes: %v", len(b), err)
		}
		if c.r.Index.Digest() != digest {
			t.Error("the state has changed")
		}
	})
}

func TestAges(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(LRU)
		for i := range 17 { // 15 fit
			c.set(fmt.Sprint(i), len(filler))
			time.Sleep(time.Second)
		}
		if oldest, evicted := c.r.Ages(); oldest != 15*time.Second || evicted != 15*time.Second {
			t.Errorf("the oldest item: %v, the last evicted one: %v", oldest, evicted)
		}
	})
}
