package sim

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simcache"
)

func TestSimKeyspacesBorrowFreeRoomOfServers(t *testing.T) {
	s := trio()
	s.keyspaces, s.shards, s.durable = "img: level=eventual, doc: level=linearizable", 2, true
	for _, prefix := range []string{"img:", "doc:"} {
		t.Run(prefix[:3], func(t *testing.T) {
			simulate(t, s, func(w *world) {
				borrowed := w.stream(w.n(1), prefix, serverItems*9/10, 0)
				w.restart(w.n(2))
				w.awaitHealthy()
				w.must(w.stop(w.n(3)))
				w.wipe(w.n(3))
				w.start(w.n(3))
				w.awaitHealthy()
				time.Sleep(5 * time.Second)
				w.must(w.have(borrowed, fillerValue))

				entitled := w.stream(w.n(2), "first", serverItems/2, 0)
				w.must(w.have(entitled, fillerValue))
				w.stream(w.n(2), "second", serverItems, 0)
				if kept, _ := w.indexed(w.n(1), borrowed); len(kept) < serverItems/10 || len(kept) > serverItems/8 {
					w.t.Errorf("%d items are kept, want about a ninth of %d", len(kept), serverItems)
				}
				w.serversEvictedNothing()
			})
		})
	}
}

// The keyspace "" has borrowed most of the share of the other one, which then needs it.
func TestSimBorrowersOfServersGiveWay(t *testing.T) {
	for name, eviction := range map[string]string{"evicting": "lru", "lasting": "none"} {
		s := trio()
		s.keyspaces = "sess: memory=50% eviction=" + eviction
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				w.must(w.have(w.stream(w.n(1), "borrowed", serverItems*3/4, 0), fillerValue))
				w.stream(w.n(1), "more", serverItems/2, 0)
				sessions := w.stream(w.n(2), "sess:", serverItems/5, 0)
				w.must(w.setKeyspace(w.n(1), "sess:", "level=eventual"))
				w.awaitValues(sessions, fillerValue)
				w.serversEvictedNothing()
			})
		})
	}
}

// The index fits without the keys, as that of release 5a419e6 does, which did not keep them.
func TestSimRestartEvictsNothingForKeys(t *testing.T) {
	const items = 32_000
	test := func(w *world) {
		long := strings.Repeat("k", 240)
		w.pour(w.n(1), keys(long, items), "v", 500, 10*time.Millisecond)
		before := w.figure(w.n(1), "curr_items")
		time.Sleep(time.Second)
		w.kill(w.running()...)
		w.tune = func(c *controller.Config) { c.MemoryLimit = 8 << 20 }
		w.start(w.machines...)
		w.await("all are ready", w.allReady)
		time.Sleep(time.Minute)
		if after := w.figure(w.n(1), "curr_items"); after != before || before < items {
			w.t.Errorf("%d of %d items are left", after, before)
		}
	}
	s := shape{controllers: 2, serversEach: 1, durable: true}
	twoLayouts(t, s, test)
}

// The controller that takes the writes does not learn from its own server when those of its peers are full.
func TestSimPeersBoundAShardWithoutEviction(t *testing.T) {
	s := trio()
	s.tune = func(c *controller.Config) { c.HotCache, c.Eviction = 0, policy.None }
	overfill := func(w *world) {
		if !w.gossips() && !w.sharded() && w.leader(w.machines...) != w.n(1) {
			_, err := w.request(w.leader(w.machines...), "/leader/transfer", url.Values{"to": {"n1"}}, clientTimeout)
			w.must(err)
		}
		stored := w.pour(w.n(1), keys("item", 2*serverItems), fillerValue, 10, 20*time.Millisecond)
		if stored < serverItems*9/10 || stored > serverItems {
			w.t.Errorf("%d items are stored, want nearly %d", stored, serverItems)
		}
		w.serversEvictedNothing()
	}
	t.Run("larger", func(t *testing.T) {
		everyLayout(t, s, func(w *world) {
			w.setServers(w.n(1), w.newServer(simcache.Options{Memory: 4 * serverMemory}))
			w.awaitFilled()
			time.Sleep(2 * time.Second)
			overfill(w)
		})
	})
	t.Run("down", func(t *testing.T) {
		s.durable = true
		twoLayouts(t, s, func(w *world) {
			w.n(1).servers[0].Kill()
			w.restart(w.n(1))
			w.awaitHealthy()
			time.Sleep(10 * time.Second) // it leads a shard again
			overfill(w)
		})
	})
}

func TestSimKeyspaceReportsItsRoomInServers(t *testing.T) {
	s := trio()
	s.keyspaces = "sess: eviction=none memory=6% shards=2"
	simulate(t, s, func(w *world) {
		stored := w.pour(w.n(1), keys("sess:", serverItems), fillerValue, 10, 20*time.Millisecond)
		p, err := w.placement(w.n(2))
		w.must(err)
		k, percent := p.Keyspaces.All[0], 100*stored/serverItems
		if k.Bound != 53 || percent < 50 || percent > 53 || k.Bytes < int64(stored*len(fillerValue)) {
			w.t.Errorf("%d items take %d %% of the servers: %+v", stored, percent, k)
		}
	})
}
