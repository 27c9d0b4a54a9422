package sim

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/lab/history"
)

// Clusters with one shard at linearizable and sequential.

const (
	// electionOutage is the longest time without a write when a leader is cut off: an election timeout of up
	// to 2 s, and another one after a split vote.
	electionOutage = 4500 * time.Millisecond
	// noOutage is the longest time without a write while the leader stays.
	noOutage = 300 * time.Millisecond
	// briskly is the pause of clients whose gaps are measured.
	briskly = 20 * time.Millisecond
)

// leader waits until some controllers agree that one of them leads.
func (w *world) leader(among ...*machine) (leader *machine) {
	w.t.Helper()
	w.await("there is a leader", func() error {
		name := w.stats(among[0])["leader"]
		i := slices.IndexFunc(among, func(m *machine) bool { return m.name == name })
		if i < 0 || slices.ContainsFunc(among, func(m *machine) bool { return w.stats(m)["leader"] != name }) {
			return errors.New("they have none, or disagree")
		}
		leader = among[i]
		return nil
	})
	return leader
}

// A follower without data-dir is killed and comes back empty. Then the other one is killed, and the
// majority needs the first.
func TestSimFollowersKilledInTurn(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3}, func(w *world) {
		leader := w.leader(w.machines...)
		l := w.startLoad([]*machine{leader}, briskly, history.Mixed, history.UniqueSets)
		for i := range 4 {
			follower := w.except(leader)[i%2]
			w.kill(follower)
			time.Sleep(time.Duration(i) * time.Second)
			w.start(follower)
			w.awaitHealthy()
		}
		w.noGap(l.finish(), noOutage)
	})
}

// Two of three controllers lose their data-dir, and acknowledged writes may be lost with them. So neither
// the survivor nor the two restarted ones may serve until an operator decides.
func TestSimMajorityLost(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, durable: true}, func(w *world) {
		kept := w.fill(w.n(1), "kept", 20, "v")
		survivor := w.bystander(w.leader(w.machines...))
		w.loseDisks(0, w.except(survivor)...)
		for range 10 {
			for _, m := range w.machines {
				if out := w.do(m, history.Op{Kind: history.Set, Key: "new", Value: "v"}); out.Status != history.Unknown {
					w.t.Fatalf("%v writes without a majority: %v", m, out)
				}
				want := history.Unknown
				if w.level == sequential && m == survivor {
					want = history.Hit
				}
				if out := w.do(m, history.Op{Kind: history.Get, Key: kept[0]}); out.Status != want {
					w.t.Fatalf("without a majority, a read at %v is %v", m, out)
				}
				if w.ready(m) == nil {
					w.t.Fatalf("%v is ready without a majority", m)
				}
			}
		}
		_, err := w.recover(survivor)
		w.must(err)
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

// The leader is in the smaller part of a partition, which writes nothing, and reads only at sequential.
func TestSimLeaderInTheMinority(t *testing.T) {
	for _, size := range []int{3, 5} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			everyLevel(t, orderedLevels, shape{controllers: size}, func(w *world) {
				l := w.startLoad(w.machines, 5*briskly, history.Mixed, history.UniqueSets)
				for range 2 {
					leader := w.leader(w.machines...)
					minority := append(w.except(leader)[:size/2-1], leader)
					w.partition(minority...)
					w.fill(w.leader(w.except(minority...)...), "parted", 1, "v")
					for _, m := range minority {
						if out := w.do(m, history.Op{Kind: history.Set, Key: "other", Value: "v"}); out.Status != history.Unknown {
							w.t.Errorf("%v writes in the minority: %v", m, out)
						}
						if out := w.do(m, history.Op{Kind: history.Get, Key: "parted0"}); (out.Status != history.Unknown) != (w.level == sequential) {
							w.t.Errorf("a read at %v in the minority is %v", m, out)
						}
					}
					w.heal()
					w.awaitHealthy()
				}
				w.noGap(l.finish(), electionOutage)
			})
		})
	}
}

// All frames from the leader, or all frames to it, are lost. It steps down, and does not force its peers
// through many terms.
func TestSimLeaderCutOffOneWay(t *testing.T) {
	for name, cut := range map[string]func(w *world, leader, other *machine){
		"from it": func(w *world, leader, other *machine) { w.cut(leader, other) },
		"to it":   func(w *world, leader, other *machine) { w.cut(other, leader) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
				l := w.startLoad(w.machines, briskly, history.Mixed, history.UniqueSets)
				old := w.leader(w.machines...)
				before := w.stat(old, "term")
				for _, other := range w.except(old) {
					cut(w, old, other)
				}
				w.leader(w.except(old)...)
				time.Sleep(10 * time.Second)
				w.heal()
				// One election; a split vote may cause more.
				if after := w.stat(w.leader(w.machines...), "term"); after > before+3 {
					w.t.Errorf("the cut led from term %d to %d", before, after)
				}
				w.awaitHealthy()
				w.noGap(l.finish(), electionOutage+time.Second) // a leader that is heard must first notice
			})
		})
	}
}

// Two controllers do not reach each other, and the third relays. The leader stays.
func TestSimLeaderStaysWithABrokenLink(t *testing.T) {
	for name, ends := range map[string]func(leader *machine, followers []*machine) (a, b *machine){
		"between the followers": func(_ *machine, f []*machine) (a, b *machine) { return f[0], f[1] },
		"to the leader":         func(leader *machine, f []*machine) (a, b *machine) { return f[0], leader },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
				leader := w.leader(w.machines...)
				term := w.stat(leader, "term")
				a, b := ends(leader, w.except(leader))
				l := w.startLoad([]*machine{a}, briskly, history.CASRegisters, history.UniqueSets)
				w.breakLink(a, b)
				time.Sleep(12 * time.Second)
				if now := w.leader(w.machines...); now != leader || w.stat(now, "term") != term {
					w.t.Errorf("%v has led in term %d, and now %v does in term %d", leader, term, now, w.stat(now, "term"))
				}
				w.heal()
				w.noGap(l.finish(), time.Second)
			})
		})
	}
}

// What was forwarded to a leader that is cut off arrives after another one has written the key. Every
// increment counts once, or was never acknowledged.
func TestSimForwardArrivesAfterTheNextLeader(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3}, func(w *world) {
		counter := history.Increments(w.fill(w.n(1), "counter", 1, "0")[0])
		l := w.startLoad(slices.Repeat(w.machines, 3), briskly, counter)
		for range 4 {
			old := w.leader(w.machines...)
			w.cut(w.bystander(old), old)
			time.Sleep(200 * time.Millisecond)
			w.partition(old)
			w.leader(w.except(old)...)
			time.Sleep(500 * time.Millisecond)
			w.heal()
			w.awaitHealthy()
		}
		if len(failures(l.finish())) == 0 {
			w.t.Error("no forwarded command was held")
		}
	})
}

// Every command of a client goes to another controller, some of which lag. The client never goes back in what it sees.
func TestSimClientsHop(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3}, func(w *world) {
		w.net.SetQuality(10*time.Millisecond, 0.02)
		l := w.startHopping(slices.Repeat(w.machines, 2), briskly, history.Mixed)
		time.Sleep(10 * time.Second)
		w.noFailures(l.finish())
	})
}

// Without a quorum no write succeeds, and reads only at sequential. Each error comes within op-timeout.
func TestSimNoQuorum(t *testing.T) {
	everyLevel(t, orderedLevels, shape{controllers: 3, durable: true}, func(w *world) {
		key := w.fill(w.n(1), "k", 1, "v")[0]
		w.must(errors.Join(w.stop(w.n(2)), w.stop(w.n(3))))
		time.Sleep(electionOutage)
		if w.ready(w.n(1)) == nil {
			w.t.Error("n1 is ready")
		}
		for _, op := range []history.Op{{Kind: history.Set, Key: key, Value: "w"}, {Kind: history.Get, Key: key}} {
			began, want := time.Now(), "quorum"
			if op.Kind == history.Get && w.level == sequential {
				want = "v"
			}
			out := w.do(w.n(1), op)
			if out.Value == io.EOF.Error() { // a meta command is dismissed without a reason
				out.Value = w.stats(w.n(1))["dismisses_clients"]
			}
			if took := time.Since(began); !strings.Contains(out.Value, want) || took > config.Default().OpTimeout+noOutage {
				w.t.Errorf("%v is %v after %v", op, out, took)
			}
		}
	})
}

// A controller that restarts without a quorum serves no clients, but shows how far it is, and can be told to go
// on alone.
func TestSimRecoverAfterARestart(t *testing.T) {
	simulate(t, shape{level: linearizable, controllers: 3, durable: true}, func(w *world) {
		kept := w.fill(w.n(1), "k", 1, "v")
		w.must(w.stop(w.machines...))
		w.start(w.n(1))
		time.Sleep(electionOutage)
		metrics, err := w.request(w.n(1), "/metrics", nil, time.Second)
		w.must(err)
		for _, line := range []string{`attune_ready 0`, fmt.Sprint(`attune_items `, len(probeKeys)+1), `attune_raft_index\{of="applied"\} [1-9]\d*`} {
			if !regexp.MustCompile("(?m)^" + line + "$").Match(metrics) {
				w.t.Errorf("the metrics lack %s", line)
			}
		}
		_, err = w.recover(w.n(1))
		w.must(err)
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

// Under bulk writes a leader has many batches in flight when it is cut off or killed.
func TestSimLeaderFailsUnderBulkWrites(t *testing.T) {
	bothStorages(t, orderedLevels[:1], shape{controllers: 3}, func(w *world) {
		l := w.startLoad(w.machines, briskly, history.Mixed, history.UniqueSets)
		w.net.SetQuality(5*time.Millisecond, 0)
		for _, fail := range []func(...*machine){w.partition, w.kill} {
			leader := w.leader(w.machines...)
			var bulk sync.WaitGroup
			for i := range 120 {
				p := w.pipeline(w.machines[i%3])
				bulk.Go(func() {
					defer p.Close()
					_ = p.ask(setsOf(keys(fmt.Sprint("bulk", i, ":"), 32), 2000), strings.Repeat("STORED\r\n", 32)) // it may fail
				})
			}
			time.Sleep(60 * time.Millisecond)
			fail(leader)
			bulk.Wait()
			w.leader(w.except(leader)...)
			w.heal()
			if !slices.Contains(w.running(), leader) {
				w.start(leader)
			}
			w.awaitHealthy()
		}
		l.finish()
	})
}
