package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// Without eviction, a replica that does not fit is not made.
func TestSimFailureKeepsSurvivorsWithinTheirLimit(t *testing.T) {
	overServers := trio()
	overServers.tune = func(c *controller.Config) { c.HotCache, c.Eviction = 0, policy.None }
	for name, s := range map[string]shape{"embedded": {controllers: 3, tune: smallCache(policy.None)}, "memcached": overServers} {
		s.shards, s.replicas, s.replaceAfter = 3, 2, 4*time.Second
		t.Run(name, func(t *testing.T) {
			everyLevel(t, allLevels, s, func(w *world) {
				stored := w.fillUp(w.n(1), "item")
				time.Sleep(settling)
				before := w.figure(w.n(1), "curr_items") + w.figure(w.n(2), "curr_items")
				w.kill(w.n(3))
				time.Sleep(30 * time.Second)
				if after := w.figure(w.n(1), "curr_items") + w.figure(w.n(2), "curr_items"); after != before {
					w.t.Errorf("the full survivors had %d items, and have %d", before, after)
				}
				w.must(w.have(stored, fillerValue))
				if st := w.statsOf(w.n(1), "stats shards"); st["shards_short"] != "2" || st["shards_no_room"] != "2" {
					w.t.Errorf("stats shards: %v", st)
				}

				w.start(w.n(3))
				w.awaitHealthy()
				w.kill(w.n(2))
				time.Sleep(30 * time.Second)
				w.must(history.DeleteAll(w.target(w.n(1)), stored[len(stored)/3:]))
				w.awaitHealthy()
				w.must(w.have(stored[:len(stored)/3], fillerValue))
			})
		})
	}
}

// A keyspace is not removed after all. Its copies in the shards of the other keys go.
func TestSimFailedRemovalLeavesNoCopies(t *testing.T) {
	const copied = 2 // the step
	for name, fail := range map[string]func(w *world){
		"cancelled": func(w *world) {
			_, err := w.command(w.n(1), "/keyspaces", "action", "cancel")
			w.must(err)
		},
		"killed": func(w *world) { w.kill(w.n(3)) },
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, allLevels, shape{controllers: 3, keyspaces: "a: memory=30%"}, func(w *world) {
				kept := w.fill(w.n(1), "a:", 300, "v")
				before := w.figure(w.n(1), "curr_items")
				awaitItems := func(want int) {
					w.await(fmt.Sprint(want, " items"), func() error {
						if n := w.figure(w.n(1), "curr_items"); n != want {
							return fmt.Errorf("n1 has %d", n)
						}
						return nil
					})
				}
				w.onStep.Store(new(func(_ *machine, _ config.Change, step int) {
					if step == copied {
						time.Sleep(settling)
					}
				}))
				_, err := w.command(w.n(1), "/keyspaces", "evict", "1", "action", "remove", "prefix", "a:")
				w.must(err)
				awaitItems(before + len(kept))
				fail(w)
				awaitItems(before)
				w.must(w.have(kept, "v"))
			})
		})
	}
}
