package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
)

// Keys get other owners when replicas are added and dropped. Without a fault no increment is lost.
func TestSimIncrementsSurviveMoves(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 4, shards: 2, replicas: 1, replaceAfter: time.Second}, func(w *world) {
		w.net.SetQuality(5*time.Millisecond, 0)
		var counters []history.Workload
		for _, key := range w.fill(w.n(1), "counter", 6, "0") {
			counters = append(counters, history.Increments(key))
		}
		l := w.startLoad(w.machines, 2*time.Millisecond, counters...)
		l.stableOwners = true
		for _, replicas := range []int{4, 2, 3, 1} {
			w.must(w.setReplicas(w.n(1), replicas))
			time.Sleep(time.Second)
			w.awaitHealthy()
		}
		w.noFailures(l.finish())
	})
}

// All controllers are killed when a replica has removed its files, and the map still lists it.
func TestSimAllKilledJustAfterAMove(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 6, durable: true}, func(w *world) {
		old := w.fill(w.n(1), "old", 1, "old") // a replica that has never written waits longest
		w.must(w.setReplicas(w.n(1), 2))
		for w.journal.count("closed a replica") < w.shards {
			time.Sleep(time.Millisecond)
		}
		w.kill(w.machines...)
		w.start(w.machines...)
		w.awaitHealthy()
		w.must(w.have(old, "old"))
	})
}

// A controller leaves for good and its replicas move; then it joins and gets some back. Clients of the others
// see no failure.
func TestSimLeaveAndJoin(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 4, shards: 4, replaceAfter: 4 * time.Second}, func(w *world) {
		kept, leaver := w.fill(w.n(1), "kept", 100, "v"), w.n(4)
		l := w.startLoad(w.except(leaver), 2*briskly, history.Registers, history.UniqueSets)
		w.leave(leaver)
		w.awaitHealthy()
		w.start(leaver)
		w.awaitShare(leaver)
		w.must(w.have(kept, "v"))
		h := l.finish()
		w.noFailures(h)
		if i := slices.IndexFunc(h, func(e history.Event) bool { return time.Duration(e.Return-e.Call) > noOutage }); i >= 0 {
			w.t.Errorf("too slow: %v", h[i])
		}
	})
}

// A controller is killed and replaced, also as a voter of the directory, and then it joins again.
func TestSimControllerReplacedAndAdded(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 4, shards: 4, replaceAfter: 4 * time.Second}, func(w *world) {
		kept, victim := w.fill(w.n(1), "kept", 100, "v"), w.n(4)
		l := w.startLoad(w.except(victim), 2*briskly, history.Registers)
		time.Sleep(time.Second)
		killed := l.now()
		l.rules.MayLose = func(e history.Event) bool { return e.Call <= killed }
		w.kill(victim)
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
		w.await("the directory has three voters", func() error {
			if voters := w.stat(w.n(1), "voters"); voters != 3 {
				return fmt.Errorf("it has %d", voters)
			}
			return nil
		})
		w.start(victim)
		w.awaitShare(victim)
		w.noGap(l.finish(), time.Second)
	})
}

// While a replica is copied, its source, its target or a third holder fails for a while.
func TestSimFaultDuringAMove(t *testing.T) {
	faults := map[string]func(w *world, m *machine){
		"killed":  func(w *world, m *machine) { w.kill(m) },
		"cut off": func(w *world, m *machine) { w.partition(m) },
	}
	slowly := func(c *controller.Config) { c.RepairRate = 64 << 10 }
	for name, fault := range faults {
		for _, role := range []status.CopyState{status.CopyLeaving, status.CopyFilling, status.CopyServing} {
			t.Run(name+"/"+string(role), func(t *testing.T) {
				s := shape{controllers: 3, shards: 2, replicas: 2, replaceAfter: 4 * time.Second, tune: slowly}
				bothStorages(t, outerLevels, s, func(w *world) {
					value := strings.Repeat("v", 4<<10)
					kept := w.fill(w.n(1), "kept", 150, value)
					w.start(w.addMachine())
					victim := w.awaitMoving(role)
					fault(w, victim)
					time.Sleep(8 * time.Second)
					w.heal()
					if victim.process == nil {
						w.start(victim)
					}
					w.awaitHealthy()
					w.awaitValues(kept, value)
				})
			})
		}
	}
}

// The target of a move is shut down while it copies values. The other replicas have all data, so nothing is reported as lost.
func TestSimStopDuringACopyLosesNothing(t *testing.T) {
	slowly := func(c *controller.Config) { c.RepairRate = 64 << 10 }
	s := shape{controllers: 3, shards: 2, replicas: 2, durable: true, replaceAfter: 4 * time.Second, tune: slowly}
	everyLevel(t, orderedLevels, s, func(w *world) {
		value := strings.Repeat("v", 4<<10)
		kept := w.fill(w.n(1), "kept", 150, value)
		w.start(w.addMachine())
		target := w.awaitMoving(status.CopyFilling)
		time.Sleep(500 * time.Millisecond)
		w.stop(target)
		w.start(target)
		w.awaitHealthy()
		w.awaitValues(kept, value)
		for _, a := range w.journal.takeAlarms() {
			w.t.Errorf("a needless alarm: %s", a.line)
		}
	})
}

// The values of a copy take a second, and the state is written at the next tick. A shutdown closes the replica after 0.2 s.
// So one of these shutdowns closes it between the two.
func TestSimStopAtTheEndOfACopyLosesNothing(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas, s.durable, s.replaceAfter = 2, 2, true, 4*time.Second
	s.tune = func(c *controller.Config) { c.RepairRate = 256 << 10 }
	for after := 805 * time.Millisecond; after < 850*time.Millisecond; after += 15 * time.Millisecond {
		t.Run(after.String(), func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				value := strings.Repeat("v", 4<<10)
				kept := w.fill(w.n(1), "kept", 150, value)
				target := w.addMachine()
				w.start(target)
				w.awaitMessage("copying a shard")
				for began := time.Now(); w.journal.last("installed a snapshot").Before(began) && time.Since(began) < patience; {
					time.Sleep(time.Millisecond)
				}
				time.Sleep(after)
				w.restart(target)
				w.awaitHealthy()
				w.awaitValues(kept, value)
				for _, a := range w.journal.takeAlarms() {
					w.t.Errorf("a needless alarm: %s", a.line)
				}
			})
		})
	}
}

// During a move, the replica that stays is killed, and the source is cut off for a while. The source has the only copy
// then, and nothing can have been decided without it.
func TestSimSourceOfAMoveOutlivesItsPeer(t *testing.T) {
	s := shape{controllers: 5, replicas: 2, keyspaces: `"" shards=1`, replaceAfter: 4 * time.Second}
	everyLevel(t, orderedLevels, s, func(w *world) {
		kept, holders := w.fill(w.n(1), "kept", 20, "v"), w.holders(w.firstShard())
		time.Sleep(2 * w.replaceAfter) // until the others accept replicas
		w.tasks.Go(func() { _, _ = w.command(holders[0], "/leave", "for-good", "yes") })
		w.awaitMessage("copying a shard")
		w.kill(holders[1])
		time.Sleep(time.Second)
		w.partition(holders[0])
		time.Sleep(20 * time.Second)
		w.heal()
		w.start(holders[1])
		w.await("the shard serves", func() error {
			_, err := w.probe(holders[1])
			return err
		})
		w.readsWithin(time.Minute, holders[1], kept, history.Hit)
	})
}

// awaitMoving waits until a shard is being copied, and returns the controller whose replica of it has a state.
func (w *world) awaitMoving(state status.CopyState) (m *machine) {
	w.t.Helper()
	w.await("a replica is being copied", func() error {
		p, err := w.placement(w.n(1))
		for _, sh := range p.Shards {
			by := make(map[status.CopyState]string)
			for _, r := range sh.Replicas {
				by[r.State] = r.Controller
			}
			if len(by) == 3 && by[status.CopyFilling] != "" && by[state] != "" {
				m = w.named(by[state])
				return nil
			}
		}
		return fmt.Errorf("none is (%v)", err)
	})
	return m
}

// One of two replicas is killed while a third one joins them.
func TestSimOneOfTwoKilledWhileAThirdJoins(t *testing.T) {
	for _, delay := range []time.Duration{0, 300 * time.Millisecond, 400 * time.Millisecond} {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3, shards: 3, replicas: 2}, func(w *world) {
				kept := w.fill(w.n(1), "kept", 40, "v")
				l := w.startLoad(w.machines[:2], briskly, history.UniqueSets)
				w.must(w.setReplicas(w.n(1), 3))
				time.Sleep(delay)
				w.kill(w.n(3))
				time.Sleep(3 * time.Second)
				w.start(w.n(3))
				w.awaitHealthy()
				w.must(w.have(kept, "v"))
				l.finish()
			})
		})
	}
}

// A controller that restarts has its shards from its disk, and gets what was written meanwhile.
func TestSimShardsReturnFromDisk(t *testing.T) {
	everyLevel(t, allLevels, shape{controllers: 3, shards: 4, durable: true}, func(w *world) {
		all := w.fill(w.n(1), "k", 40, "old")
		w.must(w.stop(w.n(3)))
		changed := w.fill(w.n(1), "k", 20, "new")
		w.start(w.n(3))
		w.awaitHealthy()
		w.must(errors.Join(w.have(changed, "new"), w.have(all[20:], "old")))
		if w.journal.count("loaded the state from disk") < w.shards {
			w.t.Error("some shard was not loaded from disk")
		}
	})
}

// One of two replicas is killed, an operator wants one less, and the leader of the map is paused. It hears from no
// replica then, and must not guess which one to drop.
func TestSimReplicaDroppedByALeaderThatHearsNobody(t *testing.T) {
	for killed := range 3 {
		for _, offset := range []int{1, 2} {
			t.Run(fmt.Sprint(killed, offset), func(t *testing.T) {
				simulate(t, shape{level: linearizable, controllers: 3, shards: 3, replicas: 2, replaceAfter: shortReplace}, func(w *world) {
					victim, paused := w.machines[killed], w.machines[(killed+offset)%3]
					kept := w.fill(paused, "kept", 40, "v")
					w.kill(victim)
					time.Sleep(1200 * time.Millisecond)
					w.must(w.setReplicas(paused, 1))
					w.freeze(paused)
					time.Sleep(4500 * time.Millisecond)
					w.heal()
					w.start(victim)
					w.awaitHealthy()
					w.must(w.have(kept, "v"))
				})
			})
		}
	}
}

// The only holder of some shards is killed just after the other replicas have left. A former holder returns first, with
// replicas that are out of date. The shards must serve again when their holder is back, with its values.
func TestSimFormerHolderReturnsBeforeTheOnlyOne(t *testing.T) {
	s := shape{controllers: 5, shards: 5, replicas: 2, durable: true, replaceAfter: shortReplace}
	everyLevel(t, orderedLevels, s, func(w *world) {
		kept := w.fill(w.n(1), "kept", 40, "old")
		holders := w.holders(w.firstShard())
		only, former := holders[0], holders[1]
		operator := w.except(holders...)[0]
		w.kill(former)
		w.awaitHealthy()
		w.fill(operator, "kept", 40, "new")
		w.must(w.setReplicas(operator, 1))
		time.Sleep(3 * time.Second) // not awaitHealthy, whose writes would put the commit index on disk
		w.kill(only)
		time.Sleep(2 * shortReplace)
		w.start(former)
		time.Sleep(2 * shortReplace)
		w.start(only)
		w.awaitHealthy()
		w.must(w.have(kept, "new"))
	})
}

// The only holder of a shard is killed just after a second replica has joined, which then continues alone. The holder
// returns with a map that is older than the second replica. It must not take that for replaced, and continue alone, too.
func TestSimHolderReturnsWithAMapOlderThanItsPeer(t *testing.T) {
	s := shape{controllers: 4, shards: 4, replicas: 1, durable: true, replaceAfter: shortReplace}
	everyLevel(t, orderedLevels, s, func(w *world) {
		kept := w.fill(w.n(1), "kept", 40, "old")
		holder := w.n(3)
		w.must(w.setReplicas(w.n(1), 2))
		time.Sleep(time.Second) // the holder's disk does not show yet that the newest map is committed
		w.kill(holder)
		time.Sleep(2 * shortReplace)
		survivors := w.journal.count("continuing with this one")
		w.fill(w.n(1), "kept", 40, "new")

		w.partition(holder)
		w.start(holder)
		time.Sleep(5 * time.Second)
		if now := w.journal.count("continuing with this one"); survivors == 0 || now != survivors {
			w.t.Errorf("%d replicas continued alone before the holder returned, and %d afterwards", survivors, now-survivors)
		}
		w.heal()
		w.awaitHealthy()
		w.must(w.have(kept, "new"))
	})
}

// A new replica is filled at repair-rate.
func TestSimMovesKeepTheRate(t *testing.T) {
	s := shape{controllers: 3, shards: 2, replicas: 1, tune: func(c *controller.Config) { c.RepairRate = 200_000 }}
	everyLevel(t, []consistency.Level{sequential, eventual}, s, func(w *world) {
		w.fill(w.n(1), "{one}", 70, strings.Repeat("v", 10_000))
		// A gossip replica would get these items from the recent updates, at once. So push them out of the ring.
		large := "set {one} 0 0 1000000\r\n" + strings.Repeat("v", 1e6) + "\r\ndelete {one}\r\n"
		for range 20 {
			w.say(w.n(1), large, "STORED\r\nDELETED\r\n")
		}
		began := time.Now()
		w.must(w.setReplicas(w.n(1), 2))
		w.await("two replicas serve", func() error {
			if len(w.firstShard().Replicas) < 2 {
				return errors.New("the planner has not added a replica yet")
			}
			return w.replication(w.running())
		})
		if took := time.Since(began); took < 3*time.Second || took > 8*time.Second {
			w.t.Errorf("700 kB at 200 kB/s took %v", took)
		}
	})
}

// The server of n2 has lost its values, and slowly rejects those that n2 fetches. So they are in the queue of n2
// again and again, where they must not count as taken over by the last replica of a shard.
func TestSimQueuedValuesEndNoHandover(t *testing.T) {
	s := coldTrio
	s.shards, s.replicas = 3, 3
	everyLevel(t, allLevels, s, func(w *world) {
		value := strings.Repeat("v", 1000)
		kept := w.fill(w.n(1), "kept", 150, value)
		time.Sleep(2 * time.Second)
		server := w.n(2).servers[0]
		server.SetLag(200 * time.Millisecond)
		server.RejectValues(true)
		server.Flush()
		time.Sleep(2 * time.Second)
		w.must(w.setReplicas(w.n(1), 1))
		time.Sleep(time.Minute)
		server.SetLag(0)
		server.RejectValues(false)
		w.awaitHealthy()
		w.awaitValues(kept, value)
	})
}
