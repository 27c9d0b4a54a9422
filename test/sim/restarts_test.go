package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simnet"
)

// healsWithin is the time after which a cluster without data-dir must serve again, once its controllers have restarted.
const healsWithin = 15 * time.Second

// oneAndSeveralShards runs a test at linearizable, with one shard and with two.
func oneAndSeveralShards(t *testing.T, s shape, test func(w *world)) {
	s.level, s.seed = linearizable, setting(t, "ATTUNE_SIM_FIRST", 0)
	t.Run("one shard", func(t *testing.T) { simulate(t, s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { simulate(t, s, test) })
}

// servesAgain requires that all controllers serve all keys within some time.
func (w *world) servesAgain(most time.Duration) {
	w.t.Helper()
	began := time.Now()
	w.awaitHealthy()
	if took := time.Since(began); took > most {
		w.t.Errorf("the cluster serves only after %v", took)
	}
	if w.journal.count("never merged") > 0 {
		w.t.Error("a controller has reported a second cluster")
	}
}

// lossesLogged returns how many lines of all logs say that items were given up.
func (w *world) lossesLogged() int {
	return w.journal.count("without items") + w.journal.count("giving up this one") + w.journal.count("begins anew")
}

func TestSimClusterBeginsEmptyAfterTwoCrashes(t *testing.T) {
	for name, s := range map[string]shape{
		"one shard": {},
		"shards":    {shards: 4},
		"pairs":     {replicas: 2, hash: "ketama"},
		"memcached": {serversEach: 1},
	} {
		s.controllers = 3
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, s, func(w *world) {
				for round, down := range []time.Duration{0, time.Second, time.Minute} {
					// The survivor misses the deletes, so its items must never be served again.
					survivor := w.machines[round]
					deleted := w.fill(survivor, fmt.Sprint("round", round), 30, "old")
					w.partition(survivor)
					time.Sleep(noticed)
					w.doAll(w.except(survivor)[0], history.Delete, deleted, "")
					w.kill(w.except(survivor)...)
					w.heal()
					time.Sleep(down)
					w.start(w.except(survivor)...)
					w.servesAgain(healsWithin)
					w.must(w.have(deleted, ""))
				}
				if w.lossReports(loss.Replicas) == 0 && w.lossesLogged() == 0 {
					w.t.Error("the loss is not reported")
				}
			})
		})
	}
}

// The data directories stand for the files of memcached -e, which are usually gone after a reboot.
func TestSimDisposableDataIsGivenUp(t *testing.T) {
	s := shape{controllers: 3, durable: true, tune: func(c *controller.Config) { c.DataIsDisposable = true }}
	oneAndSeveralShards(t, s, func(w *world) {
		for round, survivor := range w.machines {
			deleted := w.fill(survivor, fmt.Sprint("round", round), 30, "old")
			w.partition(survivor)
			time.Sleep(noticed)
			w.doAll(w.except(survivor)[0], history.Delete, deleted, "")
			w.kill(w.except(survivor)...)
			w.heal()
			for _, m := range w.except(survivor) {
				w.wipe(m)
			}
			w.start(w.except(survivor)...)
			w.servesAgain(healsWithin)
			w.must(w.have(deleted, ""))

			// The new cluster is on disk, and the former one does not return from there.
			kept := w.fill(survivor, fmt.Sprint("kept", round), 30, "v")
			w.crashAndStart(time.Second, w.machines...)
			w.awaitHealthy()
			w.must(w.have(kept, "v"))
			w.must(w.have(deleted, ""))
		}
	})
}

// The connection of an application outlasts the cluster, and has seen a longer log than the new one has.
func TestSimProxyFollowsIntoTheNewCluster(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			everyLevel(t, orderedLevels, shape{controllers: 3, shards: shards}, func(w *world) {
				c, err := history.Dial(w.startProxies()[2], false, clientTimeout)
				w.must(err)
				defer c.Close()
				requireStatus := func(kind history.Kind, key string, want history.Status) {
					w.t.Helper()
					if out := c.Do(history.Op{Kind: kind, Key: key, Value: "v"}, 0); out.Status != want {
						w.t.Fatalf("%v %s is %v", kind, key, out)
					}
				}
				time.Sleep(time.Second)
				all := keys("k", 100)
				for _, key := range all {
					requireStatus(history.Set, key, history.Stored)
				}
				w.crashAndStart(time.Second, w.n(1), w.n(2))
				w.servesAgain(healsWithin)
				time.Sleep(2 * time.Second) // the proxy connects again
				for _, key := range all {
					requireStatus(history.Get, key, history.Miss)
					requireStatus(history.Set, key, history.Stored)
					requireStatus(history.Get, key, history.Hit)
				}
			})
		})
	}
}

// The second crash comes while the first controller rejoins, or just after it has.
func TestSimClusterServesAfterCrashesInTurn(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 3}, func(w *world) {
		for gap := time.Duration(0); gap <= 1500*time.Millisecond; gap += 150 * time.Millisecond {
			w.journal.note("crashes %v apart", gap)
			w.rand.Shuffle(len(w.machines), func(i, j int) { w.machines[i], w.machines[j] = w.machines[j], w.machines[i] })
			w.net.SetQuality(20*time.Millisecond, 0)
			w.crashAndStart(0, w.n(1))
			time.Sleep(gap)
			w.crashAndStart(0, w.n(2))
			w.net.SetQuality(simnet.LocalDelay, 0)
			w.awaitHealthy()
		}
	})
}

// Only seven of them vote. The crashes spare some voters, or only learners.
func TestSimTwentyServeAfterFifteenCrashes(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 20}, func(w *world) {
		for _, spared := range []string{"leader", "learner"} {
			byRole := slices.Clone(w.machines)
			rank := make(map[*machine]int)
			for _, m := range byRole {
				if w.stats(m)["role"] != spared {
					rank[m] = 1 + w.rand.IntN(100)
				}
			}
			slices.SortStableFunc(byRole, func(a, b *machine) int { return rank[a] - rank[b] })
			w.crashAndStart(time.Second, byRole[5:]...)
			w.servesAgain(2 * healsWithin)
		}
	})
}

func TestSimLastOfTwoVotersKeepsItsItems(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 2}, func(w *world) {
		w.requireText(w.n(1), "/api/health", "add a third controller")
		for round, m := range []*machine{w.n(1), w.n(2), w.n(2)} {
			kept := w.fill(m, fmt.Sprint("round", round), 30, "v")
			w.crashAndStart(time.Second, m)
			w.servesAgain(healsWithin)
			w.must(w.have(kept, "v"))
		}
		if w.journal.count("add a third controller") == 0 {
			w.t.Error("the log does not advise a third controller")
		}
	})
}

// The stop of n2 leaves two voters, although the map of shards still lists three replicas.
func TestSimCrashDuringARestartCostsNoItems(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 3}, func(w *world) {
		kept := w.fill(w.n(1), "k", 30, "v")
		w.must(w.stop(w.n(2)))
		w.kill(w.n(3))
		w.start(w.n(2), w.n(3))
		w.servesAgain(healsWithin)
		w.must(w.have(kept, "v"))
	})
}

// The metadata group keeps its quorum, and so do some shards.
func TestSimOnlyShardsWithoutAQuorumBeginEmpty(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 5, shards: 5}, func(w *world) {
		all, crashed := w.fill(w.n(1), "k", w.forEveryShard(), "v"), w.holders(w.firstShard())[:2]
		w.kill(crashed...)
		time.Sleep(5 * time.Second)
		served := having(history.Hit, w.doAll(w.running()[0], history.Get, all, ""))
		if len(served) == 0 || len(served) == len(all) {
			w.t.Fatalf("%d of %d keys are served", len(served), len(all))
		}
		w.start(crashed...)
		w.servesAgain(healsWithin)
		w.must(w.have(served, "v"))
		w.must(w.have(slices.DeleteFunc(all, func(key string) bool { return slices.Contains(served, key) }), ""))
	})
}

// The keyspace is in no settings, so the map must outlast the crashes.
func TestSimTwoCrashesSpareAnEventualKeyspace(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, shards: 2}, func(w *world) {
		w.must(w.setKeyspace(w.n(1), "lock:", "level=linearizable"))
		w.awaitHealthy()
		kept, locks := w.fill(w.n(3), "k", 30, "v"), w.fill(w.n(3), "lock:", 30, "v")
		time.Sleep(settling)
		w.crashAndStart(time.Second, w.n(1), w.n(2))
		w.servesAgain(healsWithin)
		w.awaitValues(kept, "v")
		w.awaitValues(locks, "")
		w.requireText(w.n(1), "/keyspaces", "lock:")
	})
}

// keepsItemsBeside cuts n1 off from its peers, runs a fault, and requires that n1 neither gives up nor continues alone.
func (w *world) keepsItemsBeside(fault func(peers []*machine)) {
	kept, peers := w.fill(w.n(1), "k", 30, "v"), w.except(w.n(1))
	w.partition(w.n(1))
	time.Sleep(noticed)
	fault(peers)
	if w.ready(w.n(1)) == nil {
		w.t.Error("n1 serves without a quorum")
	}
	if w.lossesLogged()+w.journal.count("continuing") > 0 {
		w.t.Fatal("n1 has acted without proof")
	}
	w.heal()
	w.awaitHealthy()
	w.must(w.have(kept, "v"))
}

func TestSimSilenceIsNoProofOfARestart(t *testing.T) {
	for _, controllers := range []int{2, 3} {
		t.Run(fmt.Sprint(controllers), func(t *testing.T) {
			oneAndSeveralShards(t, shape{controllers: controllers}, func(w *world) {
				w.keepsItemsBeside(func([]*machine) { time.Sleep(3 * time.Minute) })
			})
		})
	}
}

// addNamesakes adds a machine with the name of each of some members. The new machines reach none of those members.
func (w *world) addNamesakes(members []*machine) (namesakes []*machine) {
	for _, m := range members {
		namesake := w.addMachine()
		namesake.name = m.name
		for _, other := range members {
			w.breakLink(namesake, other)
		}
		namesakes = append(namesakes, namesake)
	}
	return namesakes
}

// Other machines get the settings of the members by mistake, and reach only n1.
func TestSimNamesakeIsNoProofOfARestart(t *testing.T) {
	for _, controllers := range []int{2, 3} {
		t.Run(fmt.Sprint(controllers), func(t *testing.T) {
			oneAndSeveralShards(t, shape{controllers: controllers}, func(w *world) {
				w.keepsItemsBeside(func(peers []*machine) {
					strangers := w.addNamesakes(peers)
					w.start(strangers...)
					time.Sleep(time.Minute)
					if !w.sharded() || controllers > 2 { // n1 has met them
						w.requireText(w.n(1), "/readyz", "attune recover")
					}
					w.kill(strangers...)
					w.machines = w.machines[:controllers]
					time.Sleep(noticed)
				})
			})
		})
	}
}

// The peers of n1 are cut off, and go on serving. An operator points their host names at replacements.
func TestSimMovedHostNameIsNoProofOfARestart(t *testing.T) {
	for _, shards := range []int{0, 2} {
		t.Run(fmt.Sprint("shards ", max(shards, 1)), func(t *testing.T) {
			simulateStart(t, shape{level: linearizable, controllers: 3, shards: shards}, func(w *world) {
				w.resolveOnly(w.machines...)
				w.setJoin("n1 n2 n3")
				w.start(w.machines...)
				w.awaitHealthy()
				w.keepsItemsBeside(func(peers []*machine) {
					replacements := w.addNamesakes(peers)
					w.resolveOnly(w.except(peers...)...)
					w.start(replacements...)
					time.Sleep(time.Minute)
					w.requireText(w.n(1), "/readyz", "attune recover")
					w.kill(replacements...)
					w.machines = w.machines[:3]
					w.resolveOnly(w.machines...)
					time.Sleep(noticed)
				})
			})
		})
	}
}

// To a controller that was cut off, its peers have all restarted, but the cluster has gone on.
func TestSimRollingRestartEndsNoCluster(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 5, replicas: 5}, func(w *world) {
		w.keepsItemsBeside(func(peers []*machine) {
			for _, m := range peers[:3] {
				w.crashAndStart(time.Second, m)
				time.Sleep(30 * time.Second)
			}
		})
		if w.lossesLogged() > 0 {
			w.t.Error("n1 has given up its items")
		}
	})
}

// Without the fifth controller no new cluster could be founded, so an operator may still want the items.
func TestSimSurvivorWaitsUntilAllCanBeginAnew(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 5}, func(w *world) {
		w.kill(w.n(4))
		w.crashAndStart(time.Second, w.machines[:3]...)
		time.Sleep(time.Minute)
		if w.journal.count("starting over") > 0 {
			w.t.Error("n5 has started over in vain")
		}
		w.start(w.n(4))
		w.servesAgain(healsWithin)
	})
}

// stopLastDuringCopy restarts n1 and n2, and stops n3 as soon as it knows of n1. It returns the failure of that stop. A slow network
// stands for a large cache.
func (w *world) stopLastDuringCopy(meanwhile func()) error {
	w.must(w.stop(w.n(1)))
	w.must(w.stop(w.n(2)))
	w.await("n3 lists n1 as gone", func() error {
		if line := w.stats(w.n(3))["member_n1"]; !strings.HasPrefix(line, "left") {
			return errors.New(line)
		}
		return nil
	})
	w.start(w.n(1))
	// With one shard, the copy may be complete before membership gossip lists n1.
	const admitted = "members changed"
	earlier := w.journal.count(admitted)
	for strings.HasPrefix(w.stats(w.n(3))["member_n1"], "left") && (w.sharded() || w.journal.count(admitted) == earlier) {
		time.Sleep(simnet.LocalDelay)
	}
	w.net.SetQuality(200*time.Millisecond, 0) // with longer round trips, membership gossip would declare n1 dead
	w.terminate(w.n(3))
	meanwhile()
	err := w.awaitExit(w.n(3))
	w.net.SetQuality(simnet.LocalDelay, 0)
	return err
}

func TestSimLastVoterWaitsForACopy(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 3}, func(w *world) {
		kept := w.fill(w.n(1), "k", 200, "v")
		w.must(w.stopLastDuringCopy(func() {}))
		w.start(w.n(2), w.n(3))
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

// The peer fails before it is admitted, or as a learner.
func TestSimLastVoterReportsAFailedCopy(t *testing.T) {
	for _, after := range []time.Duration{300 * time.Millisecond, time.Second} {
		t.Run(fmt.Sprint("after ", after), func(t *testing.T) {
			oneAndSeveralShards(t, shape{controllers: 3}, func(w *world) {
				w.fill(w.n(1), "k", 200, "v")
				err := w.stopLastDuringCopy(func() {
					time.Sleep(after)
					w.kill(w.n(1))
				})
				if !strings.Contains(fmt.Sprint(err), "are lost") {
					w.t.Errorf("the stop of n3 ends with %v", err)
				}
			})
		})
	}
}

func TestSimStopOfAWholeClusterIsNoFailure(t *testing.T) {
	oneAndSeveralShards(t, shape{controllers: 9}, func(w *world) {
		w.fill(w.n(1), "k", 20, "v")
		w.awaitMembers()
		w.must(w.stop(w.machines...))
	})
}

func TestSimRestartedReplacementStillWaits(t *testing.T) {
	for _, asked := range []bool{true, false} {
		t.Run(fmt.Sprint("asked before: ", asked), func(t *testing.T) {
			oneAndSeveralShards(t, shape{controllers: 3, durable: true}, func(w *world) {
				w.kill(w.n(1))
				time.Sleep(noticed)
				m := w.startNew()
				time.Sleep(noticed)
				if asked {
					w.refuses(w.nextMayStop(m), "run attune leave n1")
				}
				w.tune = func(c *controller.Config) { c.Join = c.Join[1:] }
				w.restart(m)
				time.Sleep(noticed)
				w.refuses(w.nextMayStop(m), "run attune leave n1")
				w.must(w.remove(w.n(2), w.n(1), "yes"))
				w.passesAtOnce(m)
			})
		})
	}
}
