package replica

import (
	"container/list"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakestore"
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

func newCache(e policy.Eviction) *cache {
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

func (c *cache) set(text string, size int) {
	c.tick()
	c.v++
	change := put(keyOf(c.r, text), c.v, filler[:size])
	_, _ = c.r.Apply(change)
	for c.r.Room.Over() {
		victim, ok := c.r.Policy.Victim(change.Key.Hash)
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

func TestSimMissesAgainstExactLRU(t *testing.T) {
	attunetest.Slow(t)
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
				for eviction, most := range map[policy.Eviction]float64{policy.Adaptive: load.most, policy.LRU: 1.25} {
					p := play(&player{store: newCache(eviction)})
					misses, bytes := float64(p.misses)/float64(exact.misses), float64(p.bytes)/float64(exact.bytes)
					t.Logf("%v: misses %.3f, missed bytes %.3f", eviction, misses, bytes)
					if misses > most || bytes > most+0.1 {
						t.Errorf("%v: want at most %.2f", eviction, most)
					}
				}
			})
		})
	}
}

func TestLargeItemsInUseStay(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(policy.Adaptive)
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

func TestAges(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(policy.LRU)
		for i := range 17 { // 15 fit
			c.set(fmt.Sprint(i), len(filler))
			time.Sleep(time.Second)
		}
		if oldest, evicted := c.r.Policy.Ages(); oldest != 15*time.Second || evicted != 15*time.Second {
			t.Errorf("the oldest item: %v, the last evicted one: %v", oldest, evicted)
		}
	})
}
