package sim

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simcache"
)

// A page has 19 chunks for a value of smallerSize bytes, and 10 for one of largerSize.
const smallerSize, largerSize = 45_000, 100_000

// pagedTrio is trio over servers whose pages belong to a size.
func pagedTrio(o simcache.Options) shape {
	s := trio()
	s.server = o
	s.server.Pages = true
	return s
}

// storeSized stores n values of a size, at 50 a second.
func (w *world) storeSized(prefix string, n, size int) []string {
	w.t.Helper()
	all := keys(prefix, n)
	if stored := w.pour(w.n(1), all, strings.Repeat("v", size), 1, 20*time.Millisecond); stored != n {
		w.t.Fatalf("%d of %d items are stored", stored, n)
	}
	return all
}

func TestSimServersBehindTheProxyOfMemcached(t *testing.T) {
	s := trio()
	s.server.BuiltInProxy, s.durable = true, true
	everyLayout(t, s, func(w *world) {
		items := w.stream(w.n(1), "item", 300, 0)
		w.must(w.stop(w.machines...))
		w.start(w.machines...) // the empty listing of the proxy must not pass for a loss
		w.awaitHealthy()
		time.Sleep(10 * time.Second)
		w.must(w.have(items, fillerValue))
	})
}

func TestSimServersMovePagesToAnotherSize(t *testing.T) {
	twoLayouts(t, pagedTrio(simcache.Options{Memory: 16 << 20}), func(w *world) {
		w.storeSized("small", 260, smallerSize)
		w.storeSized("large", 120, largerSize)
		w.serversEvictedNothing()
	})
}

// Evicting the small values would make no room for the large ones.
func TestSimServersThatMoveNoPagesStayFull(t *testing.T) {
	s := pagedTrio(simcache.Options{Memory: 8 << 20, NoModern: true})
	twoLayouts(t, s, func(w *world) {
		small := w.storeSized("small", 180, smallerSize)
		large := w.storeSized("large", 150, largerSize)
		time.Sleep(5 * time.Second)
		if kept, _ := w.indexed(w.n(1), small); len(kept) <= 5*19 { // each server chooses its own victims
			w.t.Errorf("%d small values are left, which had six pages", len(kept))
		}
		w.awaitFilled()
		w.must(w.allHold(w.n(1).records()))
		if !w.sharded() { // it must not wait for evictions that are left to the servers
			w.must(history.DeleteAll(w.target(w.n(1)), slices.Concat(small[:125], large)))
			w.must(cmp.Or(w.reshard(w.n(1), 2, 3), w.awaitResharding(w.n(1))))
		}
	})
}

// The sessions have the size of the other items, so the servers would evict them.
func TestSimServersThatMoveNoPagesKeepSessions(t *testing.T) {
	s := pagedTrio(simcache.Options{Memory: 12 << 20, NoModern: true})
	s.keyspaces = "sess: eviction=none"
	twoLayouts(t, s, func(w *world) {
		sessions := w.storeSized("sess:", 10, smallerSize)
		small := w.storeSized("small", 250, smallerSize)
		w.serversEvictedNothing()
		w.storeSized("large", 200, largerSize)
		w.must(w.have(sessions, strings.Repeat("v", smallerSize)))
		if kept, _ := w.indexed(w.n(1), small); len(kept) < 70 {
			w.t.Errorf("%d small values are left", len(kept))
		}
	})
}

func TestSimServersWithMemoryThatItemsCannotUse(t *testing.T) {
	for name, o := range map[string]simcache.Options{
		"extstore":    {Memory: 12 << 20, Extstore: 100 << 20},
		"memory file": {Memory: 49 << 20, MemoryFile: true},
	} {
		t.Run(name, func(t *testing.T) {
			twoLayouts(t, pagedTrio(o), func(w *world) {
				kept, _ := w.indexed(w.n(1), w.storeSized("item", 300, smallerSize))
				w.serversEvictedNothing()
				if len(kept) < 160 {
					w.t.Errorf("%d items are kept in 12 pages", len(kept))
				}
			})
		})
	}
}

// Most pages are the only ones of their classes, and nearly empty. Only losses show that.
func TestSimServersWithPagesThatCannotMove(t *testing.T) {
	twoLayouts(t, pagedTrio(simcache.Options{Memory: 24 << 20}), func(w *world) {
		for size := 100; size < 15_000; size += size / 3 {
			w.storeSized(fmt.Sprint("rare", size, "-"), 1, size)
		}
		w.storeSized("item", 300, smallerSize)
		before := w.serverTotals().Evictions
		w.storeSized("later", 100, smallerSize)
		if n := w.serverTotals().Evictions - before; n > 30 {
			w.t.Errorf("the servers still evict for %d of 300 records", n)
		}
	})
}

// The new cluster has one shard more, so none of its replicas lists the records of an unsharded one.
func TestSimServersFullOfAnEarlierCluster(t *testing.T) {
	s := pagedTrio(simcache.Options{Memory: 16 << 20})
	s.tune = func(c *controller.Config) { c.HotCache, c.Eviction = 0, policy.None }
	twoLayouts(t, s, func(w *world) {
		hashed := strings.Repeat("k", 246) // with the mark of a shard, most are too long for memcached
		w.pour(w.n(1), keys(hashed, 130), strings.Repeat("v", largerSize), 1, 20*time.Millisecond)
		time.Sleep(history.ReplicationDelay)
		w.kill(w.machines...)
		w.shards = max(w.shards, 1) + 1
		w.start(w.machines...)
		w.awaitHealthy()
		items, value := keys("new", 120), strings.Repeat("v", smallerSize)
		w.pour(w.n(1), items, value, 10, 0)
		time.Sleep(3 * time.Second)
		w.serversEvictedNothing()
		w.must(w.have(items, value))
	})
}
