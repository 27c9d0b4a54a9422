package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// The map must not take silent controllers for dead ones: they may be serving on the other side.
func TestSimOneGroupOfAShardServes(t *testing.T) {
	for name, s := range map[string]shape{
		"one replica":    {controllers: 3, shards: 6, replicas: 1},
		"two replicas":   {controllers: 5, shards: 10, replicas: 2},
		"three replicas": {controllers: 7, shards: 7, replicas: 3},
	} {
		s.replaceAfter = 3 * time.Second
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, s, func(w *world) {
				old := w.fill(w.n(1), "old", 60, "old")
				minority := w.holders(w.firstShard())
				w.partition(minority...)
				time.Sleep(15 * time.Second)
				if twice := w.grantedTwice(keys("lock", 60), minority[0], w.except(minority...)[0]); len(twice) > 0 {
					w.t.Errorf("granted on both sides: %v", twice)
				}
				granted := having(history.Stored, w.doAll(minority[0], history.Add, keys("held", w.forEveryShard()), "held"))
				if len(granted) == 0 {
					w.t.Error("the shard whose replicas are all on one side does not serve there")
				}
				w.heal()
				w.awaitHealthy()
				w.must(w.have(old, "old"))
				w.must(w.have(granted, "held"))
			})
		})
	}
}

// The only replica of a shard is paused for longer than replace-after.
func TestSimResumedReplicaServesNoOverwrittenValue(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, shards: 6, replicas: 1, replaceAfter: 3 * time.Second}, func(w *world) {
		all := w.fill(w.n(1), "k", 60, "old")
		w.freeze(w.n(3))
		time.Sleep(10 * time.Second)
		outcomes := w.doAll(w.n(1), history.Set, all, "new")
		w.heal()
		for key, out := range w.doAll(w.n(3), history.Get, all, "") {
			overwritten := outcomes[key].Status == history.Stored
			if out.Status == history.Miss || (overwritten && out.Value == "old") {
				w.t.Errorf("%s is %v after a set with %v", key, out, outcomes[key])
			}
		}
		w.awaitHealthy()
	})
}

// A keyspace gets another level only if no controller can serve it at the old one.
func TestSimKeyspaceChangeWaitsForSilentController(t *testing.T) {
	s := shape{level: eventual, controllers: 5, shards: 4, replaceAfter: 3 * time.Second}
	refused := func(w *world) {
		w.partition(w.n(5))
		time.Sleep(15 * time.Second)
		err := w.setKeyspace(w.n(1), "lock:", "level=linearizable")
		if err == nil {
			w.t.Fatalf("the change succeeds; granted twice: %v", w.grantedTwice(keys("lock:", 60), w.n(1), w.n(5)))
		}
		if !strings.Contains(err.Error(), "attune leave n5") {
			w.t.Errorf("the refusal names neither the controller nor the remedy: %v", err)
		}
	}
	succeeds := func(w *world) {
		w.await("the keyspace is changed", func() error { return w.setKeyspace(w.n(1), "lock:", "level=linearizable") })
		if twice := w.grantedTwice(keys("lock:", 60), w.running()...); len(twice) > 0 {
			w.t.Errorf("granted twice: %v", twice)
		}
	}
	t.Run("until it is back", func(t *testing.T) {
		simulate(t, s, func(w *world) {
			refused(w)
			w.heal()
			w.awaitHealthy()
			succeeds(w)
		})
	})
	t.Run("until an operator declares it lost", func(t *testing.T) {
		simulate(t, s, func(w *world) {
			refused(w)
			w.kill(w.n(5))
			_, err := w.recover(w.n(1))
			w.must(err)
			succeeds(w)
		})
	})
	t.Run("until an operator removes it", func(t *testing.T) {
		simulate(t, s, func(w *world) {
			refused(w)
			w.kill(w.n(5))
			w.removeForGood(w.n(1), w.n(5))
			succeeds(w)
		})
	})
}

// The map takes replicas from a controller that is cut off, and that goes on acknowledging writes.
func TestSimMoveDuringPartitionKeepsWrites(t *testing.T) {
	for name, c := range map[string]struct {
		shape
		move func(w *world)
	}{
		"replaced":       {shape{controllers: 4, shards: 4, replicas: 3, replaceAfter: 3 * time.Second}, func(*world) {}},
		"all replaced":   {shape{controllers: 3, shards: 3, replicas: 1, replaceAfter: 3 * time.Second}, func(*world) {}},
		"fewer replicas": {shape{controllers: 3, shards: 4, replicas: 3}, func(w *world) { w.must(w.setReplicas(w.n(1), 1)) }},
	} {
		t.Run(name, func(t *testing.T) {
			bothStorages(t, gossipLevels, c.shape, func(w *world) {
				half := w.forEveryShard()
				old, doomed := w.fill(w.n(1), "old", 40, "old"), w.fill(w.n(1), "doomed", 2*half, "doomed")
				apart := w.n(3)
				w.partition(apart)
				time.Sleep(5 * time.Second)
				c.move(w)
				time.Sleep(25 * time.Second) // long enough to collect tombstones
				minority := having(history.Stored, w.doAll(apart, history.Set, keys("minority", w.forEveryShard()), "m"))
				deleted := having(history.Deleted, w.doAll(apart, history.Delete, doomed[:half], ""))
				if len(minority) == 0 || len(deleted) == 0 {
					w.t.Fatal("the controller that is cut off does not serve")
				}
				majority := w.fill(w.n(1), "majority", 60, "M")
				w.doAll(w.n(1), history.Delete, doomed[half:], "") // they stay deleted, found or not
				time.Sleep(20 * time.Second)
				w.heal()
				time.Sleep(time.Second) // it has not seen the new map yet
				minority = append(minority, having(history.Stored, w.doAll(apart, history.Set, keys("late", 60), "m"))...)
				w.awaitHealthy()
				w.awaitValues(old, "old")
				w.awaitValues(minority, "m")
				w.awaitValues(majority, "M")
				w.awaitValues(append(deleted, doomed[half:]...), "")
			})
		})
	}
}

// After tombstone-max-age the cut-off controller loses its own writes, and brings nothing back.
func TestSimPartitionOutlastsTombstones(t *testing.T) {
	s := shape{controllers: 4, shards: 4, replaceAfter: 3 * time.Second, tombstoneMaxAge: time.Minute}
	everyLevel(t, gossipLevels, s, func(w *world) {
		old, doomed := w.fill(w.n(1), "old", 40, "old"), w.fill(w.n(1), "doomed", 40, "doomed")
		w.partition(w.n(4))
		time.Sleep(5 * time.Second)
		w.doAll(w.n(1), history.Delete, doomed, "")
		time.Sleep(90 * time.Second)
		if w.journal.count("expelled a controller") == 0 {
			w.t.Fatal("no tombstone was collected without the controller")
		}
		w.heal()
		w.awaitHealthy()
		time.Sleep(10 * time.Second)
		w.must(w.have(old, "old"))
		w.must(w.have(doomed, ""))
	})
}

// A controller that was paused for longer than replace-after gets replicas again, like one that was killed.
func TestSimReplacedControllerResumes(t *testing.T) {
	bothStorages(t, outerLevels, shape{controllers: 4, shards: 4, replaceAfter: 3 * time.Second}, func(w *world) {
		old := w.fill(w.n(1), "old", 40, "old")
		w.freeze(w.n(4))
		time.Sleep(5500 * time.Millisecond) // its removal waits in its sockets, and its own timers have not acted yet
		w.heal()
		time.Sleep(15 * time.Second)
		w.awaitHealthy()
		w.awaitShare(w.n(4))
		w.must(w.have(old, "old"))
	})
}

// A controller that is cut off, and so fails some commands, is not ready: load balancers avoid it. The others
// stay ready, and say so if they lack a shard.
func TestSimControllerThatIsCutOffIsNotReady(t *testing.T) {
	for _, replicas := range []int{1, 3} {
		t.Run(fmt.Sprint(replicas), func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 4, shards: 4, replicas: replicas}, func(w *world) {
				w.partition(w.n(4))
				time.Sleep(10 * time.Second)
				if failed, _ := w.probe(w.n(4)); w.ready(w.n(4)) == nil {
					w.t.Errorf("n4 is ready, and %d of %d commands fail", failed, len(probeKeys))
				}
				want := "ready\n"
				if replicas == 1 {
					want = "ready, but 1 of the 4 shards are not served"
				}
				if said, err := w.request(w.n(1), "/readyz", nil, time.Second); err != nil || !strings.HasPrefix(string(said), want) {
					w.t.Errorf("n1 says %q, %v", said, err)
				}
				w.heal()
				w.awaitHealthy()
			})
		})
	}
}

// Of five controllers two are lost: shards that have a quorum go on, and recover concerns the others. Then a
// third one is lost, and with it the quorum of the metadata group.
func TestSimShardsWithoutAQuorum(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 5, shards: 5}, func(w *world) {
		at, kept := w.n(4), w.fill(w.n(4), "kept", w.forEveryShard(), "v")
		if _, err := w.recover(at); err == nil || !strings.Contains(err.Error(), "every shard has a quorum") {
			w.t.Errorf("recover with all controllers: %v", err)
		}
		before, err := w.placement(at)
		w.must(err)
		w.kill(w.n(1), w.n(2))
		time.Sleep(5 * time.Second)
		w.must(w.ready(at))
		outcomes := w.doAll(at, history.Get, kept, "")
		hits, failed := len(having(history.Hit, outcomes)), len(having(history.Unknown, outcomes))
		if hits == 0 || failed == 0 || hits+failed != len(kept) {
			w.t.Errorf("of %d reads %d hit and %d fail", len(kept), hits, failed)
		}
		said, err := w.recover(at)
		w.must(err)
		for _, sh := range before.Shards {
			stalled := slices.Contains(w.holders(sh), w.n(1)) && slices.Contains(w.holders(sh), w.n(2))
			if strings.Contains(said, fmt.Sprintf("shard %d continues", sh.Shard)) != stalled || strings.Contains(said, "new cluster") {
				w.t.Errorf("shard %d had no quorum: %v; recover says %s", sh.Shard, stalled, said)
			}
		}
		time.Sleep(10 * time.Second)
		w.must(w.have(kept, "v"))

		w.kill(w.n(3))
		time.Sleep(5 * time.Second)
		w.expiresSomewhere(at)
		said, err = w.recover(at)
		if err != nil || !strings.Contains(said, "new cluster") {
			w.t.Errorf("with two of five, recover says %s, %v", said, err)
		}
		w.start(w.machines[:3]...)
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

// expiresSomewhere checks that the shards which have a quorum store an item for a second, and no longer.
func (w *world) expiresSomewhere(at *machine) {
	w.t.Helper()
	for _, key := range keys("short", 40) {
		if w.do(at, history.Op{Kind: history.Set, Key: key, Value: "v", TTL: 1}).Status != history.Stored {
			continue
		}
		time.Sleep(2 * time.Second)
		if out := w.do(at, history.Op{Kind: history.Get, Key: key}); out.Status != history.Miss {
			w.t.Errorf("an item has not expired: %v", out)
		}
		return
	}
	w.t.Error("no shard stores an item")
}

// A shard with a quorum whose only holder is silent waits, for however long. It begins anew on evidence.
func TestSimShardBeginsAnewOnEvidence(t *testing.T) {
	for name, evidence := range map[string]func(w *world){
		"back without its data": func(w *world) {
			w.wipe(w.n(3))
			w.start(w.n(3))
		},
		"declared lost": func(w *world) {
			_, err := w.recover(w.n(1))
			w.must(err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := shape{controllers: 3, shards: 3, replicas: 1, replaceAfter: 3 * time.Second}
			bothStorages(t, orderedLevels[:1], s, func(w *world) {
				w.kill(w.n(3))
				time.Sleep(30 * time.Second)
				if w.journal.count("it begins anew") > 0 {
					w.t.Error("a shard has begun anew without evidence")
				}
				all := keys("k", w.forEveryShard())
				if stored := having(history.Stored, w.doAll(w.n(1), history.Set, all, "v")); len(stored) == len(all) {
					w.t.Error("the shard of n3 is served without it")
				}
				evidence(w)
				w.awaitHealthy()
			})
		})
	}
}

// A replica learns that it was replaced, and is cut off again before it has handed its writes over.
func TestSimPartitionReturnsDuringTheHandover(t *testing.T) {
	bothStorages(t, gossipLevels, shape{controllers: 3, shards: 3, replicas: 1, replaceAfter: 3 * time.Second}, func(w *world) {
		old, apart := w.fill(w.n(1), "old", 40, "old"), w.n(3)
		before, err := w.placement(apart)
		w.must(err)
		w.partition(apart)
		time.Sleep(8 * time.Second)
		w.heal()
		for now := before; now.Epoch == before.Epoch; now, _ = w.placement(apart) {
			time.Sleep(5 * time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		w.partition(apart)
		w.resetConnections(apart)
		time.Sleep(45 * time.Second)
		w.heal()
		w.awaitHealthy()
		w.awaitValues(old, "old")
	})
}

// The only replica of a shard is stopped in order for longer than replace-after. The shard begins anew, collects
// its tombstones, and still gets the items on that disk.
func TestSimStoppedReplicaMergesWithItsSuccessor(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 3, replicas: 1, durable: true, replaceAfter: 3 * time.Second}, func(w *world) {
		old := w.fill(w.n(1), "old", 40, "old")
		w.must(w.stop(w.n(3)))
		w.awaitHealthy()
		doomed := w.fill(w.n(1), "doomed", 40, "doomed")
		w.doAll(w.n(1), history.Delete, doomed, "")
		time.Sleep(30 * time.Second)
		w.start(w.n(3))
		w.awaitHealthy()
		w.awaitValues(old, "old")
	})
}

// A partition lasts longer than the 30 s for which memberlist keeps failed members. Both sides find each other again.
func TestSimPartitionOutlastsMembership(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			everyLevel(t, allLevels, shape{controllers: size}, func(w *world) {
				minority := w.machines[:size/2]
				l := w.startLoad(w.machines, 500*time.Millisecond, history.Mixed, history.UniqueSets)
				w.partition(minority...)
				time.Sleep(time.Minute)
				written := w.fill(w.n(size), "majority", 10, "v")
				if w.gossips() {
					written = append(written, having(history.Stored, w.doAll(w.n(1), history.Add, keys("minority", 10), "v"))...)
				}
				if w.gossips() && len(written) != 20 {
					w.t.Error("the minority does not decide alone")
				}
				w.heal()
				w.awaitHealthy()
				w.awaitValues(written, "v")
				l.finish()
			})
		})
	}
}
