package sim

import (
	"cmp"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/replica"
)

// Reshardings and migrations that begin while gossip is wrong about a controller.

// lateGossip is how late an announcement arrives if it is lost once, and repeated.
const lateGossip = time.Second

// loadSlowly makes the controllers that start from now on take some time to open their first replica. They gossip
// meanwhile, and announce no cluster yet.
func (w *world) loadSlowly(takes time.Duration) {
	w.tune = func(c *controller.Config) {
		var loaded atomic.Bool
		c.Hooks.Observe = func(int, consistency.Level, *replica.Replica) func() {
			if !loaded.Swap(true) {
				time.Sleep(takes)
			}
			return func() {}
		}
	}
}

// startAheadOfGossip starts a controller whose gossip is late, and returns as soon as all controllers are ready.
func (w *world) startAheadOfGossip(m *machine) {
	w.start(m)
	m.process.host.DelayPackets(lateGossip)
	for began := time.Now(); w.allReady() != nil; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > patience {
			w.t.Fatal(w.allReady())
		}
	}
}

// afterEachRestart runs a change as soon as n3 is ready again. The cases are named by what the peers last heard of n3.
func afterEachRestart(t *testing.T, shards int, change func(*world) error) {
	inParallel(t)
	for name, end := range map[string]func(*world, *machine){
		"left":  func(w *world, m *machine) { w.must(w.stop(m)) },
		"ready": func(w *world, m *machine) { w.kill(m) },
		"dead": func(w *world, m *machine) {
			w.kill(m)
			time.Sleep(6 * time.Second)
		},
		"starting": func(w *world, m *machine) {
			w.must(w.stop(m))
			w.loadSlowly(lateGossip + 200*time.Millisecond)
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothStorages(t, outerLevels, shape{controllers: 3, shards: shards}, func(w *world) {
				kept := w.fill(w.n(1), "kept", 20, "v")
				w.awaitReplication()
				end(w, w.n(3))
				w.startAheadOfGossip(w.n(3))
				w.must(change(w))
				time.Sleep(2 * lateGossip)
				w.must(w.allReady()) // a controller that was left out of a resharding has exited by now
				w.must(w.have(kept, "v"))
			})
		})
	}
}

func TestSimReshardingRightAfterARestart(t *testing.T) {
	inParallel(t)
	for _, coordinator := range []int{1, 3} {
		t.Run(fmt.Sprint("at n", coordinator), func(t *testing.T) {
			afterEachRestart(t, 1, func(w *world) error {
				w.must(w.reshard(w.n(coordinator), 2, 2))
				return w.awaitResharding(w.n(coordinator))
			})
		})
	}
}

func TestSimMigrationRightAfterARestart(t *testing.T) {
	afterEachRestart(t, 2, func(w *world) error { return w.setKeyspace(w.n(1), "kept", "shards=1") })
}

// The wait for gossip ends: a dead controller is named, and one that has left for good is left out.
func TestSimReshardingWithAnAbsentController(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1, durable: true}, func(w *world) {
		kept := w.fill(w.n(1), "kept", 20, "v")
		w.kill(w.n(3))
		time.Sleep(6 * time.Second)
		if err := w.reshard(w.n(1), 2, 2); err == nil || !strings.Contains(err.Error(), "n3 does not respond") {
			w.t.Fatalf("got %v", err)
		}
		w.start(w.n(3))
		w.awaitReplication()
		w.leave(w.n(3))
		w.must(cmp.Or(w.reshard(w.n(1), 2, 2), w.awaitResharding(w.n(1))))
		w.awaitShards()
		w.must(w.have(kept, "v"))
	})
}
