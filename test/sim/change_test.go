package sim

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/lab/history"
)

// The steps of the coordinator of a resharding, and of each controller in a migration.
const (
	reshardSteps     = 3
	reshardHolds     = 1 // after this step, commands are held
	migrationSteps   = 7
	migrationHasRoom = 1 // after this step, the source has evicted for the copies
	migrationCopied  = 2 // after this step, the copies follow the changes of the source
	migrationHolds   = 3 // after this step, commands are held
)

// Without data-dir, the coordinator dies while commands are held, and the rest is no majority.
func TestSimReshardingWithoutItsCoordinator(t *testing.T) {
	stuck := func(w *world) (old []string) {
		old = w.fill(w.n(1), "old", 20, "old")
		held := w.atStep(config.Resharding, reshardHolds)
		w.must(w.reshard(w.n(1), 4, 2))
		w.kill(<-held)
		time.Sleep(10 * time.Second)
		if failed, err := w.probe(w.n(2)); failed > 0 && w.ready(w.n(2)) == nil {
			w.t.Errorf("n2 is ready, and commands fail: %v", err)
		}
		return old
	}
	t.Run("it restarts", func(t *testing.T) {
		everyLevel(t, gossipLevels, shape{controllers: 2}, func(w *world) {
			old := stuck(w)
			w.start(w.n(1))
			w.awaitHealthy()
			w.must(w.have(old, "old"))
		})
	})
	t.Run("an operator declares it lost", func(t *testing.T) {
		everyLevel(t, outerLevels, shape{controllers: 2}, func(w *world) {
			old := stuck(w)
			_, err := w.recover(w.n(2))
			w.must(err)
			w.awaitHealthy()
			w.must(w.have(old, "old"))
		})
	})
}

// The founder of a cluster loses its data when there are two voters of three.
func TestSimFounderDiesDuringBootstrap(t *testing.T) {
	simulateStart(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		w.start(w.machines...)
		for w.journal.author("founded a new cluster") == nil {
			time.Sleep(time.Millisecond)
		}
		founder := w.journal.author("founded a new cluster")
		late := w.bystander(founder)
		w.kill(late)
		w.await("there are two voters", func() error {
			if err := w.ready(w.bystander(founder, late)); err == nil || !strings.Contains(err.Error(), "2 of 3") {
				return fmt.Errorf("readiness: %v", err)
			}
			return nil
		})
		w.kill(founder)
		w.start(founder, late)
		w.awaitHealthy()
	})
}

// interruptions are what happens to a controller that has just taken a step of a change.
var interruptions = map[string]func(w *world, m *machine){
	"killed":        func(w *world, m *machine) { w.kill(m) },
	"cut off":       func(w *world, m *machine) { w.partition(m) },
	"a peer killed": func(w *world, m *machine) { w.kill(w.bystander(m)) },
}

// interruptEachStep begins a change again and again, under load, and interrupts it after each of its steps in
// turn. begin reports whether the change is still to be made.
func interruptEachStep(t *testing.T, s shape, change config.Change, steps int, begin func(w *world) bool) {
	for name, interrupt := range interruptions {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				kept := w.fill(w.n(1), "k:kept", 40, "v")
				counters, sets := history.Counters, history.UniqueSets
				counters.Prefix, sets.Prefix = "k:", "k:"
				l := w.startLoad(w.machines, 100*time.Millisecond, counters, sets)
				l.rules.MayLose = func(e history.Event) bool { return e.Op.Kind == history.Get } // of a write not on disk yet
				for step := range steps {
					reached := w.atStep(change, step)
					if !begin(w) {
						w.t.Fatalf("the change was made before step %d could be interrupted", step)
					}
					select {
					case m := <-reached:
						interrupt(w, m)
					case <-time.After(patience):
						w.t.Fatalf("step %d is not reached", step)
					}
					time.Sleep(4 * time.Second) // longer than commands are held
					w.heal()
					w.start(w.except(w.running()...)...)
					w.awaitHealthy()
					w.must(w.have(kept, "v"))
				}
				l.finish()
			})
		})
	}
}

// A resharding that is interrupted loses nothing: the cluster goes on with one shard, or all of it with several.
func TestSimReshardingInterrupted(t *testing.T) {
	interruptEachStep(t, shape{controllers: 3, shards: 1, durable: true}, config.Resharding, reshardSteps, func(w *world) bool {
		if _, err := w.placement(w.n(1)); err == nil {
			return false
		}
		w.await("a resharding begins", func() error { return w.reshard(w.n(1), 3, 2) })
		return true
	})
}

// So does a migration.
func TestSimMigrationInterrupted(t *testing.T) {
	interruptEachStep(t, shape{controllers: 3, shards: 2, durable: true}, config.Migration, migrationSteps, func(w *world) bool {
		_, err := w.command(w.n(1), "/keyspaces", "evict", "1", "action", "set", "prefix", "k:", "option", "shards=2")
		return err == nil
	})
}

// While the commands for migrating keys are held, others go on, and an operator can cancel the change.
func TestSimMigrationCancelled(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, shards: 2}, func(w *world) {
		kept := w.fill(w.n(1), "k:kept", 20, "v")
		const copyRest = 5
		var once sync.Once
		w.onStep.Store(new(func(m *machine, _ config.Change, step int) {
			if step != copyRest || m != w.n(3) {
				return
			}
			once.Do(func() {
				began := time.Now()
				if out := w.do(m, history.Op{Kind: history.Set, Key: "other", Value: "v"}); out.Status != history.Stored || time.Since(began) > noOutage {
					w.t.Errorf("a write of another keyspace is %v after %v", out, time.Since(began))
				}
				if _, err := w.command(w.n(2), "/keyspaces", "action", "cancel"); err != nil {
					w.t.Error(err)
				}
			})
		}))
		if err := w.setKeyspace(w.n(1), "k:", "shards=2"); err == nil || !strings.Contains(err.Error(), "cancelled") {
			w.t.Fatalf("the change ends with %v", err)
		}
		w.awaitHealthy()
		w.must(w.setKeyspace(w.n(1), "k:", "shards=2"))
		w.must(w.have(kept, "v"))
	})
}

// A partition makes an attempt to reshard fail, and the next one begins at once. Frames of the first one are still on
// their way then, as the controllers have changed between direct and relayed connections.
func TestSimReshardingRightAfterAFailedOne(t *testing.T) {
	for step := reshardHolds; step < reshardSteps; step++ {
		for seed := range uint64(3) {
			t.Run(fmt.Sprint(step, seed), func(t *testing.T) {
				simulate(t, shape{level: eventual, controllers: 4, shards: 1, seed: seed}, func(w *world) {
					kept := w.fill(w.n(1), "kept", 40, "v")
					reached := w.atStep(config.Resharding, step)
					w.must(w.reshard(w.n(3), 3, 3))
					<-reached
					w.partition(w.n(1), w.n(2))
					time.Sleep(2750 * time.Millisecond)
					w.resetConnections(w.n(4))
					time.Sleep(530 * time.Millisecond)
					w.heal()
					time.Sleep(w.between(100*time.Millisecond, 550*time.Millisecond))
					w.await("the next attempt begins, or the first has succeeded", func() error {
						if _, err := w.placement(w.n(3)); err == nil {
							return nil
						}
						return w.reshard(w.n(3), 3, 3)
					})
					w.await("the cluster has shards", func() error {
						_, err := w.placement(w.n(3))
						return err
					})
					w.awaitHealthy()
					w.must(w.have(kept, "v"))
				})
			})
		}
	}
}

// A migration copies an item to one replica of the target. When the item is deleted, only the other replica can be
// reached, which has not received the copy. No side of the partitions has a quorum, so the migration waits for their end.
func TestSimMigrationCopiesADeleteToAnotherReplica(t *testing.T) {
	for first := range 3 { // one of the pairs of the other controllers holds a target shard
		everyLevel(t, []consistency.Level{causal, eventual}, shape{controllers: 4, shards: 4, replicas: 2}, func(w *world) {
			copied, migrated := w.atStep(config.Migration, migrationCopied), make(chan error, 1)
			go func() { migrated <- w.setKeyspace(w.n(1), "k:", "shards=2") }()
			copier := <-copied
			others := w.except(copier)
			w.partition(copier, others[first])
			time.Sleep(3 * time.Second)
			stored := having(history.Stored, w.doAll(copier, history.Set, keys("k:", 100), "v"))
			time.Sleep(time.Second)
			w.heal()
			w.partition(copier, others[(first+1)%3])
			time.Sleep(3 * time.Second)
			deleted := having(history.Deleted, w.doAll(copier, history.Delete, stored, ""))
			time.Sleep(time.Second)
			w.heal()
			<-migrated // a copy that is in transit at a partition ends the migration, which must bring nothing back either
			w.awaitHealthy()
			time.Sleep(settling)
			if len(deleted) == 0 {
				w.t.Fatal("nothing was deleted")
			}
			w.must(w.have(deleted, ""))
		})
	}
}

// On slow machines a cutover takes more than 3 s. It fails with advice, and succeeds if that is followed.
func TestSimSlowCutover(t *testing.T) {
	for _, opTimeout := range []time.Duration{time.Second, 20 * time.Second} {
		patient := opTimeout > time.Second
		s := shape{controllers: 3, shards: 1, tune: func(c *controller.Config) { c.OpTimeout = opTimeout }}
		slowly := func(w *world, change func() error) {
			kept := w.fill(w.n(1), "k:kept", 20, "v")
			w.onStep.Store(new(func(*machine, config.Change, int) { time.Sleep(1500 * time.Millisecond) }))
			if err := change(); patient {
				w.must(err)
			} else if err == nil || !strings.Contains(err.Error(), "raise op-timeout") {
				w.t.Errorf("the change ends with %v", err)
			}
			w.awaitHealthy()
			w.must(w.have(kept, "v"))
		}
		t.Run(fmt.Sprint("resharding,", opTimeout), func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				slowly(w, func() error {
					w.must(w.reshard(w.n(1), 2, 2))
					return w.awaitResharding(w.n(1))
				})
			})
		})
		s.shards = 2
		t.Run(fmt.Sprint("migration,", opTimeout), func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				slowly(w, func() error { return w.setKeyspace(w.n(1), "k:", "shards=2") })
			})
		})
	}
}

// The proposal of the commit is lost, as in an election on a busy machine.
func TestSimReshardingRepeatsItsCommit(t *testing.T) {
	patient := func(c *controller.Config) { c.OpTimeout = 20 * time.Second }
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 1, tune: patient}, func(w *world) {
		last := w.atStep(config.Resharding, reshardSteps-1)
		w.must(w.reshard(w.n(2), 2, 2))
		w.partition(<-last)
		time.Sleep(6 * time.Second)
		w.heal()
		w.must(w.awaitResharding(w.n(2)))
		w.awaitHealthy()
	})
}
