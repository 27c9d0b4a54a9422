package config

import (
	"math"
	"testing"

	"github.com/attunekv/attune/internal/resource/budget"
)

// The limit of an account applies to all its users together, so the number of shards and peers does not matter.
func TestBudgetFitsTheMargin(t *testing.T) {
	c := Default()
	for c.MemoryLimit = 8 << 20; c.MemoryLimit <= 1<<40; c.MemoryLimit += max(1<<20, c.MemoryLimit>>10) {
		b := budget.New(c.MemoryLimit)
		sum := b.Tombstones()
		b.Each(func(_ string, a *budget.Account) { sum += a.Limit() })
		if margin := c.leastMemory() - c.MemoryLimit - c.caches(); sum > margin {
			t.Fatalf("memory-limit %d MiB: the limits add up to %d KiB, and the margin is %d", c.MemoryLimit>>20, sum>>10, margin>>10)
		}
	}
}

func TestHeapLimitHasSpaceForCaches(t *testing.T) {
	for backend, caches := range map[string]int64{
		"embedded":                    0,
		"memcached://127.0.0.1:1":     256 << 20,
		"pebble:///data?cache=512MiB": 768 << 20,
	} {
		c := Default()
		c.Backend, c.MemoryLimit, c.HotCache = backend, 16<<20, 256<<20
		live := c.MemoryLimit + caches
		c.Expect = 3
		if got := c.HeapLimit(0); got < live+live/10+32<<20 || got+codeMemory > c.leastMemory() {
			t.Errorf("%s: a heap of %d MiB for %d MiB", backend, got>>20, live>>20)
		}
	}
}

func TestHeapLimitIsBelowThatOfTheContainer(t *testing.T) {
	c := Default()
	c.Expect = 3
	for _, c.MemoryLimit = range []int64{0, 256 << 20} {
		if got := c.HeapLimit(400 << 20); got > 400<<20-codeMemory || got < 300<<20 {
			t.Errorf("memory-limit %d: a heap of %d MiB", c.MemoryLimit, got>>20)
		}
	}
	c.MemoryLimit = 0
	if c.HeapLimit(0) != math.MaxInt64 {
		t.Error("a heap limit without any limit")
	}
}

// Clients, peers and operators together leave descriptors for files.
func TestConnectionsFitTheDescriptors(t *testing.T) {
	c := Default()
	c.Expect, c.Threads = 3, 4
	for _, descriptors := range []int{256, 1024, 4096, 1 << 20} {
		if conns := c.ConnsThatFit(descriptors) + PeerConns(descriptors) + AdminConns(descriptors); conns > descriptors-32-descriptors/16 {
			t.Errorf("%d connections with %d descriptors", conns, descriptors)
		}
	}
}
