package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// levelOnlyAt removes the setting consistency from all controllers but some, from their next start on.
func (w *world) levelOnlyAt(some ...*machine) {
	w.tune = func(c *controller.Config) {
		for _, m := range some {
			if m.name == c.Name {
				return
			}
		}
		c.UseDefaultLevel()
	}
}

func (w *world) requireLevel(level consistency.Level) {
	w.t.Helper()
	for _, m := range w.running() {
		if got := w.stats(m)["level"]; got != level.String() {
			w.t.Fatalf("%v serves %s, want %v", m, got, level)
		}
	}
}

func (w *world) requireNoRefusedPeer() {
	w.t.Helper()
	if n := w.journal.count("never merged"); n > 0 {
		w.t.Errorf("%d messages say that controllers are never merged", n)
	}
}

// withAndWithoutShards runs a test with one shard and with two.
func withAndWithoutShards(t *testing.T, s shape, test func(t *testing.T, s shape)) {
	inParallel(t)
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			s := s
			s.shards = shards
			test(t, s)
		})
	}
}

func TestSimNewClusterWithoutALevelIsLinearizable(t *testing.T) {
	withAndWithoutShards(t, shape{controllers: 3, tune: (*controller.Config).UseDefaultLevel}, func(t *testing.T, s shape) {
		bothStorages(t, []consistency.Level{eventual}, s, func(w *world) { // the tuning replaces that level
			w.requireLevel(linearizable)
			if warnings := w.warningsWith("write the following lines"); len(warnings) > 0 {
				w.t.Errorf("the default has warnings: %v", warnings)
			}
			w.net.SetQuality(5*time.Millisecond, 0)
			for _, key := range w.fill(w.n(1), "k", 50, "v") {
				w.do(w.n(1), history.Op{Kind: history.Delete, Key: key})
				if out := w.do(w.n(2), history.Op{Kind: history.Get, Key: key}); out.Status != history.Miss {
					w.t.Fatalf("%s after its delete: %v", key, out)
				}
			}
			w.partition(w.n(3))
			time.Sleep(10 * time.Second)
			if twice := w.grantedTwice(keys("lock", 20), w.n(1), w.n(3)); len(twice) > 0 {
				w.t.Errorf("locks with two holders: %v", twice)
			}
			w.requireNoRefusedPeer()
		})
	})
}

// The cluster has its level from a setting that is then removed, or from the default of an earlier release.
func TestSimRestartsWithoutALevelKeepLevelAndItems(t *testing.T) {
	withAndWithoutShards(t, shape{controllers: 3}, func(t *testing.T, s shape) {
		bothStorages(t, []consistency.Level{linearizable, causal, eventual}, s, func(w *world) {
			items := w.fill(w.n(1), "k", 100, "v")
			w.levelOnlyAt()
			for _, m := range w.machines {
				w.restart(m)
				w.awaitHealthy()
				w.requireLevel(w.level)
			}
			w.kill(w.n(2))
			w.wipe(w.n(2))
			w.start(w.n(2))
			w.awaitHealthy()
			w.requireLevel(w.level)
			w.must(w.have(items, "v"))
			if w.level != linearizable {
				w.requireText(w.n(1), "/api/health", fmt.Sprint("consistency = ", w.level))
			}

			_ = w.stop(w.machines...) // without data-dir, the last one may report its items as lost
			w.start(w.machines...)
			w.awaitHealthy()
			if w.durable {
				w.requireLevel(w.level)
				w.must(w.have(items, "v"))
			} else {
				w.requireLevel(linearizable)
			}
			w.requireNoRefusedPeer()
		})
	})
}

func TestSimDataDirKeepsSequential(t *testing.T) {
	simulate(t, shape{level: sequential, controllers: 3, durable: true}, func(w *world) {
		w.levelOnlyAt()
		w.restart(w.n(1))
		w.awaitHealthy()
		w.requireLevel(sequential)
	})
}

func TestSimOneControllerChoosesTheLevelOfANewCluster(t *testing.T) {
	inParallel(t)
	for _, level := range []consistency.Level{linearizable, causal, eventual} {
		for _, chooser := range []int{1, 3} { // n1 founds the cluster
			t.Run(fmt.Sprint(level, " at n", chooser), func(t *testing.T) {
				simulateStart(t, shape{level: level, controllers: 3}, func(w *world) {
					w.levelOnlyAt(w.n(chooser))
					w.start(w.machines...)
					w.awaitHealthy()
					w.requireLevel(level)
					w.requireNoRefusedPeer()
				})
			})
		}
	}
}

// n1 and n2 meet an eventual cluster, whose last member dies before it has admitted them.
func TestSimEndedClusterDoesNotPassOnItsLevel(t *testing.T) {
	const taking = "consistency is not set; taking the level of the cluster"
	simulate(t, shape{level: eventual, controllers: 3}, func(w *world) {
		w.levelOnlyAt()
		w.kill(w.n(1), w.n(2))
		w.journal.delayAt(taking, time.Second)
		w.start(w.n(1), w.n(2))
		w.awaitMessage(taking)
		w.kill(w.n(3))
		w.start(w.n(3))
		w.awaitHealthy()
		w.requireLevel(linearizable)
		w.requireNoRefusedPeer()
	})
}

func TestSimChosenLevelsThatDifferFormNoCluster(t *testing.T) {
	s := shape{controllers: 3, tune: func(c *controller.Config) {
		switch c.Name {
		case "n1":
			c.UseDefaultLevel()
		case "n2":
			c.Level = eventual
		}
	}}
	simulateStart(t, s, func(w *world) {
		w.start(w.machines...)
		time.Sleep(30 * time.Second)
		for _, m := range w.machines {
			if w.ready(m) == nil {
				w.t.Errorf("%v serves", m)
			}
		}
		w.requireText(w.n(3), "/readyz", "n2 has consistency = eventual")
	})
}
