package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simnet"
)

// restartEach sends SIGTERM to the controllers one after the other, without waiting for any to be ready. Each starts again
// as soon as it has exited.
func (w *world) restartEach(order []*machine, gap time.Duration) {
	began := time.Now()
	stopped := 0
	for pending := make(map[*machine]bool); stopped < len(order) || len(pending) > 0; time.Sleep(5 * time.Millisecond) {
		if stopped < len(order) && time.Since(began) >= time.Duration(stopped)*gap {
			w.terminate(order[stopped])
			pending[order[stopped]] = true
			stopped++
		}
		for _, m := range order {
			if exited, _ := m.exited(); exited && pending[m] {
				delete(pending, m)
				w.start(m)
			}
		}
		if time.Since(began) > patience {
			w.t.Fatal("a controller does not exit")
		}
	}
}

// Configuration management restarts all controllers within a second. Some are admitted by a peer that stops next.
func TestSimClusterServesAfterAllRestartAtOnce(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: shards}, func(w *world) {
				for gap := time.Duration(0); gap <= 500*time.Millisecond; gap += 25 * time.Millisecond {
					w.journal.note("restarts %v apart", gap)
					w.rand.Shuffle(len(w.machines), func(i, j int) { w.machines[i], w.machines[j] = w.machines[j], w.machines[i] })
					w.restartEach(w.machines, gap)
					w.awaitHealthy()
				}
			})
		})
	}
}

// joinLastVoter leaves n3 as the only voter, and returns when n1 has begun to copy its data.
func (w *world) joinLastVoter() {
	w.must(w.stop(w.n(1)))
	w.must(w.stop(w.n(2)))
	const admitted = "fetching a snapshot"
	earlier := w.journal.count(admitted)
	w.start(w.n(1))
	for w.journal.count(admitted) == earlier {
		time.Sleep(simnet.LocalDelay)
	}
}

// The copy of a large cache takes about as long as a stopping leader waits, or longer, and a killed leader does not wait at all.
// A slow network stands for the size of the cache, for as long as that wait lasts.
func TestSimClusterServesAfterItsLastVoterEndsDuringAJoin(t *testing.T) {
	const slowFor = 3500 * time.Millisecond
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], shape{controllers: 3, shards: shards}, func(w *world) {
				for _, delay := range []time.Duration{0, 20, 60, 100, 125, 150, 175, 200, 250, 300, 400, 600} {
					w.journal.note("a delay of %d ms", delay)
					w.joinLastVoter()
					if delay == 0 {
						w.kill(w.n(3))
					} else {
						w.net.SetQuality(delay*time.Millisecond, 0)
						fast := time.AfterFunc(slowFor, func() { w.net.SetQuality(simnet.LocalDelay, 0) })
						_ = w.stop(w.n(3)) // with shards it may report that their items are lost
						fast.Stop()
					}
					w.net.SetQuality(simnet.LocalDelay, 0)
					w.start(w.n(2), w.n(3))
					w.awaitHealthy()
				}
				if w.journal.count("starting over") == 0 {
					w.t.Error("n1 always had its copy in time, so the test has shown nothing")
				}
			})
		})
	}
}

// Seven controllers are shut down, and only three of them are to go on.
func TestSimShrunkClusterForgetsItsAbsentMajority(t *testing.T) {
	s, expect := shape{controllers: 7, durable: true}, 7
	s.tune = func(c *controller.Config) {
		c.Expect = expect
		c.Reads.MaxStaleness = time.Second
	}
	everyLevel(t, gossipLevels, s, func(w *world) {
		kept := w.fill(w.n(1), "k", 10, "v")
		time.Sleep(settling)
		w.must(w.stop(w.machines...))
		expect = 3
		w.start(w.machines[:3]...)
		time.Sleep(time.Minute)
		w.requireText(w.n(1), "/api/health", "reads with max-staleness fail")
		if out := w.do(w.n(1), history.Op{Kind: history.Get, Key: kept[0]}); out.Status == history.Hit {
			w.t.Fatal("a minority serves a read with max-staleness")
		}
		for _, m := range w.machines[3:] {
			w.forget(w.n(1), m.name, `"at":["n1","n2","n3"]`)
		}
		w.awaitProblems("")
		w.awaitValues(kept, "v")
	})
}

// A restart would empty the last controller of two, and would not help the last one of three.
func TestSimAdviceFitsTheSurvivors(t *testing.T) {
	for controllers, advice := range map[int]string{2: "remove it: attune leave n2", 3: "first start a replacement"} {
		t.Run(fmt.Sprint(controllers), func(t *testing.T) {
			simulate(t, shape{level: eventual, controllers: controllers}, func(w *world) {
				w.kill(w.machines[1:]...)
				time.Sleep(time.Minute)
				w.requireText(w.n(1), "/api/health", advice)
			})
		})
	}
}

func TestSimFullDiskOfAFollowerSendsClientsElsewhere(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, durable: true}, func(w *world) {
		for _, m := range w.machines { // the leader, too
			w.fillDisk(m, 1<<20)
			time.Sleep(settling)
			if out := w.do(m, history.Op{Kind: history.Set, Key: "k", Value: "v"}); !strings.Contains(out.Value, "SERVER_ERROR "+failure.DiskFull.Error()) {
				w.t.Errorf("a set at %v: %v", m, out)
			}
			w.mendDisk(m)
			w.awaitHealthy()
		}
	})
}

const lastCopyReport = "stopping without data-dir while no peer serves"

func TestSimLastControllerReportsItsItems(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 3, shards: shards}, func(w *world) {
				w.fill(w.n(1), "k", 17, "v")
				w.must(w.stop(w.n(1)))
				w.must(w.stop(w.n(2)))
				if n := w.journal.count(lastCopyReport); n > 0 {
					w.t.Errorf("%d reports while a controller still serves", n)
				}
				want := fmt.Sprintf(`"items": %s}`, w.statsOf(w.n(3), "stats")["curr_items"])
				w.must(w.stop(w.n(3)))
				if line := w.journal.lastCopy.Load(); line == nil || !strings.Contains(*line, want) {
					w.t.Error("the log lacks the number of items")
				}
			})
		})
	}
}
