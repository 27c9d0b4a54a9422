package sim

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// bystander returns a controller that is none of some.
func (w *world) bystander(involved ...*machine) *machine { return w.except(involved...)[0] }

// One broken link costs a client under a second, once, however long it lasts.
func TestSimBrokenLink(t *testing.T) {
	for name, c := range map[string]struct {
		replicas int
		ends     func(w *world, holders []*machine) (a, b *machine)
	}{
		"to a holder":         {3, func(w *world, h []*machine) (a, b *machine) { return w.bystander(h...), h[0] }},
		"to the only holder":  {1, func(w *world, h []*machine) (a, b *machine) { return w.bystander(h...), h[0] }},
		"between two holders": {2, func(_ *world, h []*machine) (a, b *machine) { return h[1], h[0] }},
	} {
		for _, oneWay := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/one way %v", name, oneWay), func(t *testing.T) {
				everyLevel(t, outerLevels, shape{controllers: 5, shards: 5, replicas: c.replicas}, func(w *world) {
					a, b := c.ends(w, w.holders(w.firstShard()))
					writers := w.startWriters(a, b, w.bystander(a, b))
					time.Sleep(time.Second)
					w.cut(a, b)
					if !oneWay {
						w.cut(b, a)
					}
					time.Sleep(15 * time.Second)
					w.awaitValues(w.fill(a, "during", 30, "v"), "v")
					w.heal()
					time.Sleep(8 * time.Second)
					finishWithinASecond(w, writers)
					w.awaitHealthy()
				})
			})
		}
	}
}

// So it is when commands are queued for the moment of the detour, whose responses must not take the broken link; and
// when the connections are so old that the relay of Raft frames replaces them first.
func TestSimBrokenLinkWithManyClients(t *testing.T) {
	for _, age := range []time.Duration{0, 6 * time.Second} {
		for _, direction := range []string{"from", "to"} {
			t.Run(fmt.Sprintf("%s the first holder/after %v", direction, age), func(t *testing.T) {
				everyLevel(t, outerLevels, shape{controllers: 4, shards: 4, replicas: 2}, func(w *world) {
					holders := w.holders(w.firstShard())
					a, b := holders[0], holders[1]
					w.awaitValues(w.fill(a, "before", 30, "v"), "v")
					time.Sleep(age)
					writers := w.startWriters(slices.Repeat(holders, 8)...)
					time.Sleep(100 * time.Millisecond)
					if direction == "to" {
						a, b = b, a
					}
					w.cut(a, b)
					time.Sleep(2 * time.Second)
					finishWithinASecond(w, writers)
				})
			})
		}
	}
}

// finishWithinASecond ends writers, and fails the test if one has waited for a second in all.
func finishWithinASecond(w *world, writers []*writer) {
	w.t.Helper()
	for _, wr := range writers {
		wr.finish()
		if wr.lost >= time.Second {
			w.t.Errorf("a client has waited for %v; errors: %q", wr.lost, wr.failures)
		}
	}
}

// The longest time without a write at a healthy controller, when another one fails.
func TestSimOutageOfAHolder(t *testing.T) {
	for name, c := range map[string]struct {
		fault   func(w *world, m *machine)
		ordered time.Duration
	}{
		"killed":  {func(w *world, m *machine) { w.kill(m) }, time.Second},
		"paused":  {(*world).freeze, 2500 * time.Millisecond},
		"cut off": {func(w *world, m *machine) { w.partition(m) }, 2500 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 5, shards: 16}, func(w *world) {
				limit := c.ordered
				if w.gossips() {
					limit = time.Second
				}
				victim := w.n(2)
				writers := w.startWriters(w.except(victim)...)
				time.Sleep(time.Second)
				c.fault(w, victim)
				time.Sleep(10 * time.Second)
				for _, wr := range writers {
					wr.finish()
					if wr.longest >= limit {
						w.t.Errorf("no write for %v; errors: %q", wr.longest, wr.failures)
					}
				}
			})
		})
	}
}

// Connections that have used a holder some time ago stay open when that restarts or dies.
func TestSimIdleConnectionsSurviveTheirHolder(t *testing.T) {
	for name, fault := range map[string]func(w *world){
		"restart": func(w *world) { w.restart(w.n(1)) },
		"kill":    func(w *world) { w.kill(w.n(1)) },
		"rolling restart": func(w *world) {
			for _, m := range w.except(w.n(3)) {
				w.restart(m)
				w.awaitHealthy()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothStorages(t, gossipLevels, shape{controllers: 4, shards: 8, replicas: 2}, func(w *world) {
				all := w.fill(w.n(3), "k", 64, "v")
				readAll := func(c *history.Client) {
					for _, key := range all {
						if out := c.Do(history.Op{Kind: history.Get, Key: key}, 0); out.Value != "v" {
							w.t.Fatalf("%s: %v", key, out)
						}
					}
				}
				soon, later := w.connect(w.n(3)), w.connect(w.n(3))
				readAll(soon)
				readAll(later)
				time.Sleep(2 * time.Second)
				fault(w)
				readAll(soon)
				time.Sleep(10 * time.Second)
				readAll(later)
			})
		})
	}
}

// A connection whose write only an unreachable holder has is closed: it must not miss that write.
func TestSimConnectionNeverMissesItsOwnWrite(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 3, replicas: 2}, func(w *world) {
		holders := w.holders(w.firstShard())
		at, all := w.bystander(holders...), keys("k", w.forEveryShard())
		conns := make([]*history.Client, len(all))
		// The first holder reaches the controller of the clients, and nothing gets to the second one.
		w.partition(holders[1])
		for i, key := range all {
			conns[i] = w.connect(at)
			if out := conns[i].Do(history.Op{Kind: history.Set, Key: key, Value: "v"}, 0); out.Status != history.Stored {
				conns[i] = nil
			}
		}
		w.resetConnections(holders[0]) // or its kernel would still deliver the writes
		w.kill(holders[0])
		w.heal()
		time.Sleep(10 * time.Second)
		lost := 0
		for i, key := range all {
			if conns[i] == nil || w.do(at, history.Op{Kind: history.Get, Key: key}).Status != history.Miss {
				continue
			}
			lost++
			if out := conns[i].Do(history.Op{Kind: history.Get, Key: key}, 0); !strings.Contains(out.Value, "connect again") {
				w.t.Errorf("the connection that has set %s gets %v", key, out)
			}
		}
		if lost == 0 {
			w.t.Error("no write was lost, so nothing was tested")
		}
	})
}

// The second holder has seen the first one leave, but not return. It must not take its own data for all there is.
func TestSimHolderReturnsUnnoticed(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, replicas: 2, keyspaces: `"" shards=1`, durable: true}, func(w *world) {
		holders := w.holders(w.firstShard())
		at, key := w.bystander(holders...), w.fill(w.n(1), "k", 1, "old")[0]
		w.must(w.stop(holders[0]))
		time.Sleep(time.Second)
		w.partition(holders[1])
		w.start(holders[0])
		w.await("the first holder serves", func() error { return w.ready(holders[0]) })
		time.Sleep(time.Second)
		c := w.connect(at)
		if out := c.Do(history.Op{Kind: history.Set, Key: key, Value: "new"}, 0); out.Status != history.Stored {
			w.t.Fatal(out)
		}
		w.resetConnections(holders[1]) // or it would still get what was sent during the partition
		w.kill(holders[0])
		w.heal()
		if out := c.Do(history.Op{Kind: history.Get, Key: key}, 0); !strings.Contains(out.Value, "connect again") {
			w.t.Errorf("the connection gets %v", out)
		}
	})
}

// A holder that was cut off has an old map. It must not conclude that the replica which has replaced it is closed.
func TestSimHolderWithAnOldMap(t *testing.T) {
	s := shape{controllers: 5, replicas: 1, keyspaces: `"" shards=1`, durable: true, replaceAfter: shortReplace}
	everyLevel(t, gossipLevels, s, func(w *world) {
		former, key := w.holders(w.firstShard())[0], w.fill(w.n(1), "k", 1, "old")[0]
		w.partition(former)
		time.Sleep(4 * shortReplace)
		p, err := w.placement(w.except(former)[0])
		w.must(err)
		next := w.holders(p.Shards[0])[0]
		at := w.except(former, next)[0]
		c := w.connect(at)
		if out := c.Do(history.Op{Kind: history.Set, Key: key, Value: "new"}, 0); out.Status != history.Stored {
			w.t.Fatal(out)
		}
		w.kill(w.except(former, next, at)...)
		w.resetConnections(former)
		time.Sleep(3 * time.Second) // no leader is left to send the map
		w.heal()
		time.Sleep(10 * time.Second)
		w.must(w.stop(next))
		if out := c.Do(history.Op{Kind: history.Get, Key: key}, 0); out.Value == "old" {
			w.t.Error("the connection misses its own write")
		}
	})
}

// Clients of the other controllers notice nothing of a rolling restart.
func TestSimRollingRestart(t *testing.T) {
	for name, s := range map[string]shape{"one shard": {controllers: 3}, "shards": {controllers: 4, shards: 4}} {
		t.Run(name, func(t *testing.T) {
			bothStorages(t, allLevels, s, func(w *world) {
				l := w.startLoad(w.machines[:1], briskly, history.Registers, history.Counters, history.UniqueSets)
				for _, m := range w.machines[1:] {
					time.Sleep(time.Second)
					began := time.Now()
					w.restart(m)
					if took := time.Since(began); took > 2*time.Second {
						w.t.Errorf("%v takes %v to stop", m, took)
					}
					w.awaitHealthy()
				}
				w.noFailures(l.finish())
			})
		})
	}
}

// Controllers without data-dir are stopped, among them all holders of a shard.
func TestSimOrderlyStopsKeepTheLastCopy(t *testing.T) {
	for name, stop := range map[string]func(w *world, holders []*machine){
		"at once": func(w *world, holders []*machine) { w.must(w.stop(holders...)) },
		"in turn": func(w *world, holders []*machine) {
			for _, m := range holders {
				w.must(w.stop(m))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, allLevels, shape{controllers: 6, shards: 6}, func(w *world) {
				old := w.fill(w.n(1), "old", 100, "old")
				holders := w.holders(w.firstShard())
				l := w.startLoad(w.except(holders...), 50*time.Millisecond, history.UniqueSets)
				time.Sleep(time.Second)
				stop(w, holders)
				time.Sleep(time.Second)
				w.must(w.have(old, "old"))
				l.finish()
			})
		})
	}
}

// To give up would lose the shard, so the stop lasts as long as its successor retries the copy.
func TestSimStopOutlastsAHungServer(t *testing.T) {
	s := trio()
	s.shards, s.replicas = 3, 1
	everyLevel(t, outerLevels, s, func(w *world) {
		items := w.fill(w.n(1), "item", 100, "v")
		server := w.n(1).servers[0]
		server.SetLag(time.Hour)
		w.terminate(w.n(1))
		time.Sleep(25 * time.Second)
		server.SetLag(0)
		w.must(w.awaitExit(w.n(1)))
		w.must(w.have(items, "v"))
	})
}

// The stop of a whole cluster does not wait for a controller that could take the data.
func TestSimWholeClusterStops(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 4, shards: 4, replicas: 2}, func(w *world) {
		w.fill(w.n(1), "old", 20, "old")
		began := time.Now()
		w.must(w.stop(w.machines...))
		if took := time.Since(began); took > 8*time.Second {
			w.t.Errorf("it takes %v", took)
		}
	})
}

// A controller that cannot hand over a last copy does not exit with success.
func TestSimStopThatLosesACopyFails(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, shards: 3, replicas: 1}, func(w *world) {
		w.fill(w.n(1), "old", 20, "old")
		w.partition(w.n(3))
		time.Sleep(5 * time.Second)
		if w.stop(w.n(3)) == nil {
			w.t.Error("the exit is clean")
		}
	})
}

// awaitShare waits until a controller has about as many replicas as the others.
func (w *world) awaitShare(m *machine) {
	w.t.Helper()
	w.await(fmt.Sprint(m, " has its share"), func() error {
		p, err := w.placement(m)
		if err != nil {
			return err
		}
		held, all := 0, 0
		for _, sh := range p.Shards {
			all += len(w.holders(sh))
			if slices.Contains(w.holders(sh), m) {
				held++
			}
		}
		if held < all/len(w.running()) {
			return fmt.Errorf("it has %d of %d replicas", held, all)
		}
		return w.health()
	})
}

// A read that is in transit when its holder dies is repeated at another one. (At linearizable it would wait
// for an election there.)
func TestSimReadInTransitIsRepeated(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 4, shards: 8}, func(w *world) {
		w.net.SetQuality(20*time.Millisecond, 0)
		all, readers := w.fill(w.n(1), "k", 32, "v"), w.except(w.n(1))
		for _, m := range readers {
			w.doAll(m, history.Get, all, "") // so that it knows the clocks of the holders
		}
		var reading sync.WaitGroup
		for _, m := range readers {
			for _, key := range all {
				c := w.pipeline(m)
				reading.Go(func() {
					if err := c.ask("mg "+key+" v\r\n", "VA 1\r\nv\r\n"); err != nil {
						w.t.Errorf("%s at %v: %v", key, m, err)
					}
				})
			}
		}
		time.Sleep(5 * time.Millisecond)
		w.kill(w.n(1))
		reading.Wait()
	})
}

// All other owners fall silent while many commands wait for them. These go from owner to owner, and end here.
func TestSimAllOwnersFallSilent(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 2}, func(w *world) {
		time.Sleep(time.Second)
		w.partition(w.n(1))
		began := time.Now()
		waiting := w.doAll(w.n(1), history.Add, keys("waiting", 100), "v")
		later := w.doAll(w.n(1), history.Add, keys("later", 100), "v")
		const inTransit = 2 * 2 * 2 // two frames for each owner in each shard
		if failed := having(history.Unknown, waiting); len(failed) > inTransit {
			w.t.Errorf("%d commands fail, one with %v", len(failed), waiting[failed[0]])
		}
		if stored, took := len(having(history.Stored, later)), time.Since(began); stored != len(later) || took >= time.Second {
			w.t.Errorf("after %v, %d later ones are stored", took, stored)
		}
	})
}

// One of two holders stops in order just when the map drops the other. They must not rely on each other.
func TestSimStopWhileTheOtherReplicaIsDropped(t *testing.T) {
	for delay := time.Duration(0); delay <= 300*time.Millisecond; delay += 75 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			everyLevel(t, outerLevels, shape{controllers: 3, shards: 3, replicas: 2}, func(w *world) {
				kept := w.fill(w.n(1), "kept", 40, "v")
				w.must(w.setReplicas(w.n(1), 1))
				time.Sleep(delay)
				w.must(w.stop(w.n(2)))
				time.Sleep(3 * time.Second)
				w.start(w.n(2))
				w.awaitHealthy()
				w.must(w.have(kept, "v"))
			})
		})
	}
}

// The only assigned replica is killed just when its predecessor has given up its keys, and still has the items. The
// next replica gets them from there, although no peer serves.
func TestSimSuccessorKilledAtTheEndOfAHandover(t *testing.T) {
	for delay := 500 * time.Millisecond; delay <= 1100*time.Millisecond; delay += 75 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			simulate(t, shape{level: causal, controllers: 3, shards: 3, replicas: 2}, func(w *world) {
				kept := w.fill(w.n(1), "kept", 40, "v")
				w.must(w.setReplicas(w.n(1), 1))
				time.Sleep(delay)
				w.kill(w.n(2))
				time.Sleep(3 * time.Second)
				w.start(w.n(2))
				w.awaitHealthy()
				if tooLate := w.journal.count("all replicas of a shard are lost") > 0; !tooLate {
					w.awaitValues(kept, "v")
				}
			})
		})
	}
}
