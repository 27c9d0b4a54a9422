package sim

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simnet"
)

// Clusters with one shard at causal and eventual.

// settling is how long controllers may disagree once the network is whole.
const settling = 5 * time.Second

// chainedOr returns the workload that shows most at the level of a cluster.
func (w *world) chainedOr(other history.Workload) history.Workload {
	if w.level == causal {
		return history.Chained
	}
	return other
}

// settle heals the network, and judges a load during which no controller may have stopped writing.
func (w *world) settle(l *load) {
	w.t.Helper()
	w.heal()
	time.Sleep(settling)
	l.rules.Shared = true
	h := l.finish()
	if l.agreedAfter > 0 {
		w.t.Errorf("the controllers agree %v later than they should", l.agreedAfter)
	}
	for _, m := range w.machines {
		w.noGap(slices.DeleteFunc(slices.Clone(h), func(e history.Event) bool { return e.Node != m.name }), noOutage)
	}
}

// Both sides of a partition read and write.
func TestSimBothSidesServe(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: size}, func(w *world) {
				l := w.startLoad(w.machines, 2*briskly, history.Removals, history.UniqueSets)
				for i, lasts := range []time.Duration{time.Second, 11 * time.Second, 6 * time.Second} {
					w.heal()
					time.Sleep(time.Second)
					w.partition(w.machines[i:][:size/2]...)
					time.Sleep(lasts)
				}
				w.settle(l)
			})
		})
	}
}

// One side writes more than its controllers keep to send again, so the other must find the difference.
func TestSimPartitionOutlastsTheRing(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		l := w.startLoad(w.machines, 2*briskly, w.chainedOr(history.Removals), history.UniqueSets)
		w.partition(w.n(1))
		time.Sleep(6 * time.Second) // until the connections have broken
		apart := w.fill(w.n(1), "apart", 100, "v")
		for range 20 { // 20 MB, of which 16 MiB are kept
			w.do(w.n(1), history.Op{Kind: history.Set, Key: "big", Value: strings.Repeat("x", 1e6)})
		}
		w.settle(l)
		w.must(w.have(apart, "v"))
		if w.stat(w.n(2), "reconciles")+w.stat(w.n(3), "reconciles") == 0 {
			w.t.Error("no controller had to reconcile")
		}
	})
}

// One controller receives nothing, or sends nothing. All go on.
func TestSimCutOffOneWay(t *testing.T) {
	for name, cut := range map[string]func(w *world, one, other *machine){
		"from it": func(w *world, one, other *machine) { w.cut(one, other) },
		"to it":   func(w *world, one, other *machine) { w.cut(other, one) },
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
				l := w.startLoad(w.machines, 2*briskly, history.Removals, history.UniqueSets)
				for _, other := range w.except(w.n(1)) {
					cut(w, w.n(1), other)
				}
				time.Sleep(10 * time.Second)
				w.settle(l)
			})
		})
	}
}

// Two controllers do not reach each other, and the third passes their changes on.
func TestSimThirdControllerPassesChangesOn(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		l := w.startLoad(w.machines, 2*briskly, history.Chained, history.UniqueSets)
		w.breakLink(w.n(1), w.n(3))
		for i := range 3 {
			written := w.fill(w.n(1), fmt.Sprint("relayed", i, "-"), 20, "v")
			time.Sleep(settling - history.ReplicationDelay)
			w.must(w.have(written, "v"))
		}
		w.settle(l)
	})
}

// Controllers are killed in turn. With data-dir or write-acks no acknowledged write is lost; else only those of
// the last moments. One that restarts has everything when it is ready.
func TestSimReplicasKilledInTurn(t *testing.T) {
	for name, s := range map[string]shape{
		"memory":     {},
		"write-acks": {tune: func(c *controller.Config) { c.WriteAcks = 2 }},
		"data-dir":   {durable: true},
	} {
		s.controllers = 3
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, s, func(w *world) {
				kept := w.fill(w.n(1), "kept", 100, "v")
				counter := history.Increments(w.fill(w.n(1), "counter", 1, "0")[0])
				l := w.startLoad(w.machines, 2*briskly, w.chainedOr(history.Removals), history.UniqueSets, counter)
				var losses []history.Loss
				for i, m := range w.machines {
					time.Sleep(time.Second)
					if name == "write-acks" { // what it acknowledges from now on, no peer would have
						w.partition(m)
						time.Sleep(300 * time.Millisecond)
						w.resetConnections(m)
					}
					w.kill(m)
					w.heal()
					losses = append(losses, history.Loss{Node: m.name, At: l.now() + int64(time.Millisecond), Kept: name != "memory"})
					time.Sleep(time.Duration(i) * 2 * time.Second)
					w.start(m)
					w.await("it is ready", func() error { return w.ready(m) })
					w.must(w.have(kept, "v"))
				}
				l.rules.MayLose = func(e history.Event) bool { return history.MayLose(losses, e) }
				l.finish()
			})
		})
	}
}

// Two of three controllers without data-dir are killed. The third goes on, and fills them when they return.
func TestSimOneReplicaSurvives(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		survivor, kept := w.n(2), w.fill(w.n(1), "kept", 50, "v")
		w.kill(w.except(survivor)...)
		time.Sleep(3 * time.Second) // until it takes their keys over
		alone := w.fill(survivor, "alone", 50, "v")
		w.doAll(survivor, history.Delete, kept[:5], "")
		if refused := having(history.NotStored, w.doAll(survivor, history.Add, alone, "x")); len(refused) != len(alone) {
			w.t.Errorf("the survivor owns %d of %d keys", len(refused), len(alone))
		}
		w.start(w.except(survivor)...)
		w.awaitHealthy()
		w.must(w.have(append(alone, kept[5:]...), "v"))
		w.must(w.have(kept[:5], ""))
	})
}

// A controller is absent for so long that the others collect their tombstones. It comes back with the deleted
// items, and drops them.
func TestSimDeletedItemsDoNotReturn(t *testing.T) {
	bothStorages(t, gossipLevels, shape{controllers: 3, tombstoneMaxAge: time.Minute}, func(w *world) {
		doomed, kept := w.fill(w.n(1), "doomed", 50, "v"), w.fill(w.n(2), "kept", 50, "v")
		if w.durable {
			w.kill(w.n(3))
		} else {
			w.freeze(w.n(3))
		}
		w.doAll(w.n(1), history.Delete, doomed, "")
		w.await("the tombstones are collected", func() error {
			if w.stat(w.n(1), "tombstones") > 0 {
				return errors.New("there are some")
			}
			return nil
		})
		w.heal()
		if w.durable {
			w.start(w.n(3))
		}
		w.awaitHealthy()
		for range 10 {
			time.Sleep(settling)
			w.must(errors.Join(w.have(doomed, ""), w.have(kept, "v")))
		}
	})
}

// A delete that finds nothing must win over its client's earlier command of unknown outcome, and so it wins over
// a concurrent write, too. This history is why the checkers let such a delete explain a miss.
func TestSimDeleteAfterAnUnknownOutcome(t *testing.T) {
	simulate(t, shape{level: causal, controllers: 3}, func(w *world) {
		r := new(history.Recorder)
		r.Begin()
		w.partition(w.n(1))
		all := keys("k", 20)
		for _, key := range all { // most of them have their owner on the other side
			w.tasks.Go(func() { r.Do(w.target(w.n(1)), history.Op{Kind: history.Append, Key: key, Value: "a;"}) })
		}
		time.Sleep(6 * time.Second) // the appends are lost with the connections
		h := r.History()
		key := h[slices.IndexFunc(h, func(e history.Event) bool { return strings.Contains(e.Out.Value, "outcome unknown") })].Op.Key
		c := w.connect(w.n(2))
		onOneConnection := func(op history.Op) history.Outcome {
			e := history.Event{Session: 100, Client: 100, Node: "n2", Op: op, Call: r.Now()}
			e.Out, e.Return = c.Do(op, 0), r.Now()
			h = append(h, e)
			return e.Out
		}
		onOneConnection(history.Op{Kind: history.Set, Key: key, Value: "b;"})
		time.Sleep(time.Second)
		deleted := r.Do(w.target(w.n(1)), history.Op{Kind: history.Delete, Key: key})
		h = append(h, r.History()[len(all):]...)
		w.heal()
		time.Sleep(2 * settling)
		if read := onOneConnection(history.Op{Kind: history.Get, Key: key}); deleted.Status != history.NotFound || read.Status != history.Miss {
			w.t.Fatalf("the delete is %v, and the read %v", deleted, read)
		}
		w.must(history.Causal(h, history.Rules{}))
		undeleted := slices.DeleteFunc(h, func(e history.Event) bool { return e.Op.Kind == history.Delete })
		if history.Causal(undeleted, history.Rules{}) == nil {
			w.t.Error("the checker accepts the miss even without the delete")
		}
	})
}

// Cuts come and go, connections break, and segments are lost. No controller stops writing.
func TestSimFlappingCuts(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 5}, func(w *world) {
		l := w.startLoad(w.machines, 2*briskly, history.Removals, history.UniqueSets)
		for i := range 40 {
			a, b := w.machines[i%5], w.machines[(i+1)%5]
			switch i % 4 {
			case 0:
				w.partition(a)
			case 1:
				w.resetConnections(a)
			case 2:
				w.cut(a, b)
			case 3:
				w.net.SetQuality(w.between(time.Millisecond, 100*time.Millisecond), 0.1)
			}
			time.Sleep(w.between(100*time.Millisecond, 700*time.Millisecond))
			if i%3 == 0 {
				w.heal()
				w.net.SetQuality(simnet.LocalDelay, 0)
				time.Sleep(w.between(0, 300*time.Millisecond))
			}
		}
		w.settle(l)
	})
}

// One controller of three is enough to read and write. It does not wait for peers that have left, and a controller
// that joins, under any name, has all items before it serves.
func TestSimLastControllerGoesOn(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		w.say(w.n(3), "set early 0 0 1\r\n1\r\ndelete early\r\nset kept 0 0 1\r\n1\r\n", "STORED\r\nDELETED\r\nSTORED\r\n")
		w.must(errors.Join(w.stop(w.n(3)), w.stop(w.n(2))))
		w.say(w.n(1), "get early kept\r\nincr kept 1\r\nset late 0 0 1\r\n1\r\n", "VALUE kept 0 1\r\n1\r\nEND\r\n2\r\nSTORED\r\n")
		w.must(w.ready(w.n(1)))
		time.Sleep(time.Second)
		if stats := w.stats(w.n(1)); stats["peers_alive"] != "0" || !strings.HasPrefix(stats["member_n2"], "left outside ") {
			w.t.Errorf("their absence is not noticed: %v", stats)
		}
		for _, m := range []*machine{w.n(2), w.addMachine()} {
			w.start(m)
			w.await("it is ready", func() error { return w.ready(m) })
			w.say(m, "get early kept late\r\n", "VALUE kept 0 1\r\n2\r\nVALUE late 0 1\r\n1\r\nEND\r\n")
			w.must(w.have(w.fill(m, m.name, 1, "v"), "v"))
			w.must(w.stop(m))
		}
	})
}

// A write that fewer controllers than write-acks have takes effect all the same. Its client is told, after
// op-timeout, that it may not last.
func TestSimWriteAcks(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, tune: func(c *controller.Config) { c.WriteAcks = 2 }}, func(w *world) {
		w.must(w.stop(w.n(2)))
		key := w.fill(w.n(1), "k", 1, "old")[0]
		w.must(w.stop(w.n(3)))
		time.Sleep(time.Second)
		began, timeout := time.Now(), config.Default().OpTimeout
		out := w.do(w.n(1), history.Op{Kind: history.Set, Key: key, Value: "new"})
		if took := time.Since(began); !strings.Contains(out.Value, "write-acks") || took < timeout || took > timeout+noOutage {
			w.t.Errorf("the set is %v after %v", out, took)
		}
		w.must(w.have([]string{key}, "new"))
		w.say(w.n(1), "delete k0 noreply\r\nget k0\r\n", "END\r\n")
		if waits := w.stats(w.n(1))["collection_waits"]; strings.Contains(waits, "away") {
			w.t.Errorf("tombstones are kept for controllers that have left: %q", waits)
		}
		w.must(w.ready(w.n(1)))
	})
}

// While an agreement on tombstones lasts, its members accept no changes of others. A controller that is killed in the
// middle of one, and returns as a new member, must not be ignored until the agreement times out.
func TestSimMemberIsReplacedDuringAnAgreement(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 4}, func(w *world) {
		w.net.SetQuality(20*time.Millisecond, 0)
		leaver := w.n(4)
		stayers := w.except(leaver)
		w.fill(leaver, "old", 1, "v")
		before := make(map[*machine]int)
		for _, m := range stayers {
			before[m] = w.stat(m, "reconciles")
		}
		w.must(w.stop(leaver))
		l := w.startLoad(stayers, briskly, history.Removals)
		// The first agreement without a member that has written is a long one: its coordinator begins to reconcile.
		reconciled := func(m *machine) bool { return w.stat(m, "reconciles") > before[m] }
		coordinator := -1
		for end := time.Now().Add(patience); coordinator < 0; time.Sleep(20 * time.Millisecond) {
			if time.Now().After(end) {
				w.t.Fatal("no agreement has gathered the changes of its members")
			}
			coordinator = slices.IndexFunc(stayers, reconciled)
		}
		victim := stayers[(coordinator+1)%len(stayers)]
		w.kill(victim)
		loss := history.Loss{Node: victim.name, At: l.now() + int64(time.Millisecond)}
		w.start(victim)
		w.await("it is ready", func() error { return w.ready(victim) })
		written := w.fill(victim, "new", 20, "v")
		time.Sleep(settling)
		w.must(w.have(written, "v"))
		l.rules.Shared = true
		l.rules.MayLose = func(e history.Event) bool { return history.MayLose([]history.Loss{loss}, e) }
		l.finish()
	})
}

// A controller that stops in order has left, and one that is killed has failed. With its data directory it returns
// under the same id, and an earlier announcement does not count for the next time.
func TestSimLeavingIsNotFailing(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 3, durable: true}, func(w *world) {
		for _, want := range []string{"left", "failed", "left"} {
			if want == "left" {
				w.must(w.stop(w.n(3)))
			} else {
				w.kill(w.n(3))
			}
			time.Sleep(10 * time.Second)
			for _, m := range w.running() {
				if got := w.stats(m)["member_n3"]; !strings.HasPrefix(got, want+" ") {
					w.t.Errorf("at %v it is %q, want %s", m, got, want)
				}
			}
			w.start(w.n(3))
			w.await("all are ready", w.allReady)
			time.Sleep(2 * time.Second)
		}
	})
}

// Writes that did not fit into the log for peers are safe from a kill once awaitReplication has returned.
func TestSimReplicationIsAwaited(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 64 << 20 }
	for name, shards := range map[string]int{"one shard": 0, "shards": 4} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: 3, shards: shards, tune: small}, func(w *world) {
				source := w.n(1)
				w.partition(source)
				time.Sleep(10 * time.Second)
				kept := w.fill(source, "k", 30, "v")
				w.pour(source, keys("large", beyondTheLog/20_000), strings.Repeat("v", 20_000), 20, 20*time.Millisecond)
				w.heal()
				w.awaitReplication()
				w.kill(source)
				w.awaitValues(kept, "v")
			})
		})
	}
}
