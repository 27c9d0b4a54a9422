package replica

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/attunekv/attune/replica/policy"
)

func (c *cache) setAll(prefix string, n, size int) {
	for i := range n {
		c.set(fmt.Sprint(prefix, i), size)
	}
}

// requireAll reads what setAll wrote.
func (c *cache) requireAll(t *testing.T, prefix string, n int) {
	t.Helper()
	for i := range n {
		if !c.get(fmt.Sprint(prefix, i)) {
			t.Fatalf("%s%d is evicted", prefix, i)
		}
	}
}

// The cache holds about 3,300 items of 1,000 bytes.
func TestUnreadItemsStayForTheLeastAge(t *testing.T) {
	zipf := func(c *cache) {
		p := player{store: c, rand: rand.New(rand.NewPCG(1, 2))}
		for range 40_000 {
			p.lookAside(p.skewed())
		}
	}
	for name, load := range map[string]struct{ before, meanwhile func(*cache) }{
		"a flood": {zipf, func(c *cache) { c.setAll("new", 1400, 1000) }},
		"the old items are too few for a sample": {
			func(c *cache) { c.setAll("large", 60, 100_000) },
			func(c *cache) { c.setAll("new", 11_000, 20) },
		},
		"overwrites": {zipf, func(c *cache) {
			for range 10 {
				c.setAll("new", 1000, 1000)
			}
		}},
		"a lowered limit": {zipf, func(c *cache) {
			c.r.Resize(cacheLimit/2, 0)
			c.setAll("new", 400, 1000)
		}},
		"a raised limit": {zipf, func(c *cache) {
			c.r.Resize(cacheLimit*5/4, 0)
			c.setAll("new", 1900, 1000)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				c := newCache(policy.Adaptive)
				load.before(c)
				c.setAll("token", 100, 1000)
				load.meanwhile(c)
				c.requireAll(t, "token", 100)
			})
		})
	}
}

func TestLeastRecentlyUsedGoesIfNoItemIsOld(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(policy.Adaptive)
		c.setAll("hot", 2200, 1000)
		for round := range 20 {
			c.requireAll(t, "hot", 2200)
			c.setAll(fmt.Sprint(round, "-"), 200, 1000)
		}
		c.requireAll(t, "18-", 200)
		if c.r.Room.Over() {
			t.Error("the cache exceeds its limit")
		}
	})
}

// The items are past the least age for most of the flood.
func TestItemsInUseOutliveAFlood(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		c := newCache(policy.Adaptive)
		c.setAll("session", 500, 1000)
		for round := range 10 {
			c.setAll(fmt.Sprint(round, "-"), 500, 1000)
			c.requireAll(t, "session", 500)
		}
		c.setAll("flood", 10_000, 1000)
		c.requireAll(t, "session", 500)
	})
}

func TestRestoredUseCorrectsTheReplay(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		before := newCache(policy.Adaptive)
		before.setAll("item", 3, 10)
		time.Sleep(time.Minute)
		before.get("item1")
		var saved bytes.Buffer
		if err := before.r.Policy.SaveUse(t.Context(), &saved); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		after := newCache(policy.Adaptive)
		after.setAll("item", 3, 10)
		after.set("item2", 10) // it was overwritten after the save
		if err := after.r.Policy.RestoreUse(&saved); err != nil {
			t.Fatal(err)
		}
		for i, want := range []time.Duration{2 * time.Minute, time.Minute, 0} {
			it := after.r.Peek(keyOf(after.r, fmt.Sprint("item", i)), false)
			if idle := time.Since(time.Unix(it.Accessed, 0)); idle != want {
				t.Errorf("item%d is idle for %v, want %v", i, idle, want)
			}
		}
	})
}

// BenchmarkFullCache is a set that evicts, after reads that keep a part of the cache young.
func BenchmarkFullCache(b *testing.B) {
	for name, hot := range map[string]int{"few in use": 1000, "most in use": 120_000} {
		b.Run(name, func(b *testing.B) {
			c := &cache{r: Open(Options{Backend: embedded(b), MemoryLimit: 32 << 20})}
			step := func(i int) {
				c.commands = 0 // tick must not sleep
				for j := range 4 {
					if key := fmt.Sprint("hot", (4*i+j)%hot); !c.get(key) {
						c.set(key, 100)
					}
				}
				c.set(fmt.Sprint(i), 100)
			}
			const warmUp = 300_000
			for i := range warmUp {
				step(i)
			}
			for i := warmUp; b.Loop(); i++ {
				step(i)
			}
		})
	}
}
