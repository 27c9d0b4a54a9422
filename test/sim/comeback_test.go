package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
)

// crashAndStart kills controllers, and starts them again after a while.
func (w *world) crashAndStart(down time.Duration, machines ...*machine) {
	w.kill(machines...)
	time.Sleep(down)
	w.start(machines...)
}

// loseDisks kills controllers with data-dir, and starts them again after a while without their data.
func (w *world) loseDisks(down time.Duration, machines ...*machine) {
	w.kill(machines...)
	for _, m := range machines {
		w.wipe(m)
	}
	time.Sleep(down)
	w.start(machines...)
}

func TestSimFleetComesBackByItself(t *testing.T) {
	for _, c := range []struct{ controllers, crashed int }{{2, 1}, {3, 2}, {5, 3}, {9, 6}} {
		t.Run(fmt.Sprint(c.crashed, " of ", c.controllers), func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: c.controllers, replicas: 2, hash: "ketama"}, func(w *world) {
				survivor, h := w.n(c.controllers), w.hashing("ketama", w.machines...)
				for round, down := range []time.Duration{0, 15 * time.Second} {
					w.awaitHomes()
					var kept []string
					for _, key := range w.fill(survivor, fmt.Sprint("round", round), 100, "v") {
						if h.Pick([]byte(key)) == c.controllers-1 {
							kept = append(kept, key)
						}
					}
					w.crashAndStart(down, w.machines[:c.crashed]...)
					w.awaitHealthy()
					w.awaitValues(kept, "v")
				}
			})
		})
	}
}

// Learners must notice that their leader has stepped down, although its frames still arrive: after an election it
// relays between them and its predecessor.
func TestSimFleetComesBackWithItsLeaderAndLearners(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 9, shards: 2}, func(w *world) {
		predecessor := w.leader(w.machines...)
		w.freeze(predecessor)
		w.leader(w.except(predecessor)...)
		w.heal()
		w.awaitHealthy()
		time.Sleep(2 * time.Second)
		isNoFollower := func(m *machine) bool { return w.stats(m)["role"] != "follower" }
		followers := slices.DeleteFunc(w.except(predecessor), isNoFollower)
		if len(followers) != 5 {
			w.t.Fatalf("the followers are %v", followers)
		}
		w.crashAndStart(15*time.Second, followers...)
		w.awaitHealthy()
	})
}

// A controller that is cut off may have a newer map, and must be able to return.
func TestSimFleetWaitsForAllControllers(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 4, shards: 4}, func(w *world) {
		w.partition(w.n(4))
		w.crashAndStart(time.Second, w.n(1), w.n(2))
		time.Sleep(time.Minute)
		if w.ready(w.n(1)) == nil {
			w.t.Fatal("a new cluster was forced without n4")
		}
		w.heal()
		w.awaitHealthy()
	})
}

// To a controller that was cut off, a rolling restart looks like the loss of the quorum.
func TestSimRollingRestartForcesNoNewCluster(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 5, shards: 4}, func(w *world) {
		w.partition(w.n(5))
		for _, m := range w.machines[:3] {
			w.crashAndStart(time.Second, m)
			time.Sleep(30 * time.Second)
		}
		w.heal()
		w.awaitHealthy()
		if n := w.lossReports(loss.Recover); n != 0 {
			w.t.Errorf("%d controllers have forced a new cluster", n)
		}
	})
}

// mustAdviseRecover checks that /readyz of all controllers names the command and the machine, and follows that advice.
func (w *world) mustAdviseRecover(on *machine) {
	w.t.Helper()
	time.Sleep(time.Minute)
	for _, m := range w.machines {
		body, err := w.request(m, "/readyz", nil, time.Second)
		if text := fmt.Sprint(string(body), err); !strings.Contains(text, "attune recover --force-new-cluster on "+on.name) {
			w.t.Fatalf("%v says %s", m, text)
		}
	}
	_, err := w.recover(on)
	w.must(err)
}

func TestSimOrderedFleetNamesItsRecovery(t *testing.T) {
	for name, s := range map[string]shape{
		"one shard": {level: linearizable},
		"hashing":   {level: sequential, replicas: 2, hash: "ketama"},
		"keyspace":  {level: eventual, shards: 4, keyspaces: "lock: level=linearizable"},
	} {
		s.controllers, s.durable = 3, true
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				w.loseDisks(time.Second, w.n(1), w.n(2))
				w.mustAdviseRecover(w.n(3))
				w.awaitHealthy()
			})
		})
	}
}

func TestSimShardWithoutQuorumNamesItsRecovery(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 5, shards: 2, durable: true}, func(w *world) {
		w.loseDisks(time.Second, w.holders(w.firstShard())[:2]...)
		time.Sleep(time.Minute)
		for _, m := range w.machines {
			if w.ready(m) == nil && w.statsOf(m, "stats shards")["advice"] == "" {
				w.t.Errorf("%v has no advice", m)
			}
		}
		_, err := w.recover(w.n(1))
		w.must(err)
		w.awaitHealthy()
	})
}

func TestSimAdviceNamesTheLongestLog(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 4, durable: true}, func(w *world) {
		w.partition(w.n(3))
		written := w.fill(w.n(4), "k", 10, "v")
		w.loseDisks(time.Minute, w.n(1), w.n(2))
		w.heal()
		w.mustAdviseRecover(w.n(4))
		w.loseDisks(0, w.n(3))
		w.awaitHealthy()
		w.awaitValues(written, "v")
	})
}

func TestSimOneControllerServesAfterAllWereKilled(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 2, durable: true}, func(w *world) {
		written := w.fill(w.n(1), "k", 50, "v")
		w.awaitValues(written, "v")
		time.Sleep(time.Second)
		w.kill(w.machines...)
		for _, m := range w.machines {
			w.start(m)
			w.await("it is ready", w.allReady)
			w.awaitValues(written, "v")
			w.fill(m, m.name, 10, "v")
			w.kill(m)
		}
	})
}

// The steps of in-place.md: no server that was replaced loses an item.
func TestSimFleetIsReplacedOneByOne(t *testing.T) {
	for level, replicas := range map[consistency.Level]int{eventual: 2, linearizable: 3} {
		t.Run(level.String(), func(t *testing.T) {
			simulateStart(t, shape{level: level, controllers: 3, replicas: replicas, hash: "ketama"}, func(w *world) {
				h := w.hashing("ketama", w.machines...)
				var warm []string
				w.tune = func(c *controller.Config) { c.Expect, c.Join = 1, c.Join[:1] }
				for i, m := range w.machines {
					w.start(m)
					w.tune = nil
					time.Sleep(10 * time.Second)
					own := slices.DeleteFunc(keys("k", 60), func(key string) bool { return h.Pick([]byte(key)) != i })
					w.hashed(h, history.Set, own, history.Stored)
					warm = append(warm, own...)
					for range 9 {
						w.must(w.have(warm, "v"))
						time.Sleep(10 * time.Second)
					}
				}
				w.awaitHomes()
				w.restart(w.n(1))
				w.awaitHomes()
				w.must(w.have(warm, "v"))
			})
		})
	}
}

// The groups lose their leaders at different times. A controller that restarts between the crashes gets new replicas.
func TestSimOneRecoverIsEnough(t *testing.T) {
	for _, gap := range []time.Duration{0, 300 * time.Millisecond, 600 * time.Millisecond} {
		t.Run(fmt.Sprint(gap), func(t *testing.T) {
			everyLevel(t, orderedLevels, shape{controllers: 3, shards: 6, durable: true}, func(w *world) {
				kept := w.fill(w.n(3), "k", w.forEveryShard(), "v")
				time.Sleep(10 * time.Second) // until each controller leads some shards
				w.net.SetQuality(20*time.Millisecond, 0)
				w.loseDisks(0, w.n(1))
				time.Sleep(gap)
				w.loseDisks(0, w.n(2))
				w.await("the command succeeds", func() error {
					said, err := w.recover(w.n(3))
					if strings.Contains(said, "restart") {
						w.t.Errorf("all controllers run, and recover says %s", said)
					}
					return err
				})
				if failed, err := w.probe(w.n(3)); failed > 0 {
					w.t.Errorf("%d writes fail after the command: %v", failed, err)
				}
				w.awaitHealthy()
				w.must(w.have(kept, "v"))
			})
		})
	}
}
