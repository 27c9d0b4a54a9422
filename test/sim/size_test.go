package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/test/simcache"
)

// The index is too large for its sketch to be rebuilt at once. The writes after the flush reach n3 before the flush does.
func TestSimFlushOfALargeIndexKeepsLaterWrites(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		flushed := keys("flushed", 20_000)
		w.pour(w.n(1), flushed, "v", 500, time.Millisecond)
		time.Sleep(settling)
		w.partition(w.n(3))
		w.say(w.n(1), "flush_all\r\n", "OK\r\n")
		time.Sleep(10 * time.Millisecond)
		later := w.fill(w.n(3), "later", 100, "v")
		w.heal()
		w.awaitValues(later, "v")
		w.awaitValues(flushed[:100], "")
		time.Sleep(settling)
		const pulls = "attune_gossip_reconciles_total"
		before := w.total(pulls, "")
		time.Sleep(30 * time.Second)
		if n := w.total(pulls, "") - before; n > 0 {
			w.t.Errorf("the sketches of equal replicas differ: %d reconciliations", n)
		}
	})
}

// No client writes, and the tombstones of the evictions must not make the cache evict much more.
func TestSimLoweredLimitIsReachedWithoutWrites(t *testing.T) {
	large := func(c *controller.Config) { c.MemoryLimit = 16 << 20 }
	everyLevel(t, []consistency.Level{linearizable, eventual}, shape{controllers: 3, tune: large}, func(w *world) {
		w.pour(w.n(1), keys("item", 36_000), fillerValue[:400], 500, 10*time.Millisecond)
		time.Sleep(settling)
		before := w.figure(w.n(1), "curr_items")
		for _, m := range w.machines {
			cfg := w.config(m)
			cfg.MemoryLimit /= 2
			w.must(m.process.node.Load().Reconfigure(cfg))
		}
		time.Sleep(settling)
		for _, m := range w.machines {
			w.near("the part of the items that is left", float64(w.figure(m, "curr_items"))/float64(before), 0.47, 0.06)
		}
	})
}

func TestSimSmallestMemoryLimitApplies(t *testing.T) {
	const smallest = 16 << 20
	layouts := map[string]shape{"one shard": {}, "a map with one shard": {keyspaces: `"" shards=1`}, "shards": {shards: 2}}
	for name, s := range layouts {
		for _, eviction := range []policy.Eviction{policy.Adaptive, policy.None} {
			s.controllers = 3
			s.tune = func(c *controller.Config) { c.MemoryLimit, c.Eviction = 4*smallest, eviction }
			t.Run(fmt.Sprint(name, ", ", eviction), func(t *testing.T) {
				levels := outerLevels
				if !s.sharded() {
					levels = allLevels
				}
				everyLevel(t, levels, s, func(w *world) {
					writer := w.mostNeeded()
					small := w.except(writer)[0]
					setLimit := func(bytes int64) {
						cfg := w.config(small)
						cfg.MemoryLimit = bytes
						w.must(small.process.node.Load().Reconfigure(cfg))
						time.Sleep(2 * time.Second)
					}
					percentAfter := func(prefix string) int {
						w.pour(writer, keys(prefix, 2*smallest/len(largeFiller)), largeFiller, 10, 20*time.Millisecond)
						time.Sleep(settling)
						return 100 * w.figure(small, "curr_items") * len(largeFiller) / smallest
					}
					setLimit(smallest)
					w.requireText(writer, "/api/health", `["`+small.name+`"],"text":"the memory-limit of 16MiB is the smallest`)
					if percent := percentAfter("first"); percent < 70 || percent > 100 {
						w.t.Errorf("the items take %d%% of the smallest limit", percent)
					}
					setLimit(4 * smallest)
					if percent := percentAfter("second"); percent < 250 {
						w.t.Errorf("after it was raised, the items take %d%% of the former limit", percent)
					}
				})
			})
		}
	}
}

// A follower has moved its values to a server, and needs far less memory than its peers.
func TestSimLimitOfAnIndexDoesNotApplyToValues(t *testing.T) {
	const small = 16 << 20
	var external string
	s := shape{level: linearizable, controllers: 3, serversEach: 1, server: simcache.Options{Memory: 8 * small}}
	s.tune = func(c *controller.Config) {
		c.MemoryLimit = small
		if c.Name != external {
			c.Backend, c.MemoryLimit = "embedded", 4*small
		}
	}
	simulate(t, s, func(w *world) {
		leader := w.leader(w.machines...)
		follower := w.except(leader)[0]
		w.kill(follower)
		external = follower.name
		w.start(follower)
		w.await("they are ready", w.allReady)
		all := keys("k", 2*small/len(largeFiller))
		w.pour(leader, all, largeFiller, 10, 20*time.Millisecond)
		time.Sleep(settling)
		if items := w.figure(leader, "curr_items"); items < len(all) {
			w.t.Errorf("%d of %d items are left", items, len(all))
		}
	})
}

// n3 misses more than the log holds, and installs the difference while writes go on. Then it restarts.
func TestSimLargeInstallUnderWrites(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 32 << 20 }
	everyLevel(t, []consistency.Level{sequential, causal}, shape{controllers: 3, durable: true, tune: small}, func(w *world) {
		w.partition(w.n(3))
		time.Sleep(settling)
		missed, later, value := keys("missed", 25_000), keys("later", 1000), fillerValue[:400]
		w.pour(w.n(1), missed, value, 500, 10*time.Millisecond)
		time.Sleep(settling)
		w.heal()
		w.pour(w.n(1), later, value, 2, 20*time.Millisecond)
		w.awaitValues(later, value)
		w.kill(w.n(3))
		w.start(w.n(3))
		w.await("they are ready", w.allReady)
		w.awaitValues(missed[:1000], value)
		if has, want := w.figure(w.n(3), "curr_items"), w.figure(w.n(1), "curr_items"); has != want {
			w.t.Errorf("n3 has %d of %d items", has, want)
		}
	})
}
