package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// coldTrio reads every value from a server.
var coldTrio = shape{controllers: 3, serversEach: 1, tune: func(c *controller.Config) { c.HotCache = 0 }}

// loseValues empties the servers of some machines.
func loseValues(machines ...*machine) {
	for _, m := range machines {
		m.servers[0].Lose(m.servers[0].Keys()...)
	}
}

// readsWithin reads keys in a pipeline, and checks their status and the simulated time that this takes.
func (w *world) readsWithin(most time.Duration, m *machine, keys []string, want history.Status) map[string]history.Outcome {
	w.t.Helper()
	began := time.Now()
	read, err := history.ReadAll(w.target(m), keys)
	w.must(err)
	if n, took := len(having(want, read)), time.Since(began); n != len(keys) || took > most {
		w.t.Fatalf("%d of %d reads are %v after %v, want all within %v; the first: %.99v", n, len(keys), want, took, most, read[keys[0]])
	}
	return read
}

func (w *world) addsAll(m *machine, keys []string) {
	w.t.Helper()
	if stored := having(history.Stored, w.doAll(m, history.Add, keys, "added")); len(stored) != len(keys) {
		w.t.Fatalf("%d of %d adds have stored", len(stored), len(keys))
	}
}

func TestSimRepairAsksAllPeersForAllKeys(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		lost := w.fill(w.n(1), "k", 100, "v")
		for _, slow := range []int{2, 3} {
			w.n(slow).servers[0].SetLag(200 * time.Millisecond)
			w.n(5 - slow).servers[0].SetLag(10 * time.Millisecond)
			loseValues(w.n(1))
			w.readsWithin(190*time.Millisecond, w.n(1), lost, history.Hit)
			time.Sleep(5 * time.Second)
		}
	})
}

func TestSimRepairFetchesALargeValueOnce(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		const size = 100_000
		lost := w.fill(w.n(1), "k", 1, strings.Repeat("v", size))
		loseValues(w.n(1))
		w.readsWithin(time.Second, w.n(1), lost, history.Hit)
		time.Sleep(100 * time.Millisecond)
		if sent := w.n(2).servers[0].Stats().ValueBytes + w.n(3).servers[0].Stats().ValueBytes; sent >= 2*size {
			w.t.Errorf("the servers of the peers have sent %d bytes", sent)
		}
	})
}

// The write comes while k1 is repaired ahead. The read of new has then seen a later write, so k1 must not be older.
func TestSimRepairKeepsReadsInOrder(t *testing.T) {
	everyLevel(t, allLevels, coldTrio, func(w *world) {
		w.fill(w.n(1), "k", 2, "old")
		w.n(2).servers[0].SetLag(100 * time.Millisecond)
		w.n(3).servers[0].SetLag(100 * time.Millisecond)
		loseValues(w.n(1))
		w.tasks.Go(func() {
			time.Sleep(30 * time.Millisecond)
			w.do(w.n(1), history.Op{Kind: history.Set, Key: "k1", Value: "new"})
			w.do(w.n(1), history.Op{Kind: history.Set, Key: "new", Value: "new"})
			time.Sleep(10 * time.Millisecond)
			w.n(1).servers[0].Lose("k1")
		})
		if read := w.readsWithin(time.Second, w.n(1), []string{"k0", "new", "k1"}, history.Hit); read["k1"].Value != "new" {
			w.t.Errorf("read %v", read)
		}
	})
}

func TestSimRepairEvictsWhatAMajorityLacks(t *testing.T) {
	faults := map[string]func(*machine){
		"dead": func(m *machine) { m.servers[0].Kill() },
		"hung": func(m *machine) { m.servers[0].SetLag(time.Minute) },
	}
	for name, fault := range faults {
		test := func(w *world) {
			lost := w.fill(w.n(1), "k", 100, "v")
			fault(w.n(3))
			loseValues(w.n(1), w.n(2))
			w.readsWithin(time.Second, w.n(1), lost, history.Miss)
			w.addsAll(w.n(1), lost)
		}
		sharded := coldTrio
		sharded.shards = 4
		t.Run(name, func(t *testing.T) { everyLevel(t, allLevels, coldTrio, test) })
		t.Run(name+" with shards", func(t *testing.T) { everyLevel(t, outerLevels, sharded, test) })
	}
}

func TestSimRepairStopsWaitingForASlowServer(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		lost := w.fill(w.n(1), "k", 32, "v")
		w.n(3).servers[0].SetLag(100 * time.Millisecond)
		loseValues(w.machines...)
		w.readsWithin(time.Second, w.n(1), lost[:1], history.Miss)
		w.readsWithin(time.Second, w.n(1), lost[1:2], history.Miss)
		w.readsWithin(90*time.Millisecond, w.n(1), lost[2:], history.Miss)
	})
}

func TestSimRepairAwaitsTheOnlyCopy(t *testing.T) {
	everyLevel(t, outerLevels, coldTrio, func(w *world) {
		lost := w.fill(w.n(1), "k", 200, "v")
		w.n(3).servers[0].SetLag(100 * time.Millisecond)
		loseValues(w.n(1), w.n(2))
		w.readsWithin(3*time.Second, w.n(1), lost, history.Hit)
	})
}

func TestSimRepairEvictsNothingWithoutAPolicy(t *testing.T) {
	s := coldTrio
	s.tune = func(c *controller.Config) { c.HotCache, c.Eviction = 0, policy.None }
	everyLevel(t, outerLevels, s, func(w *world) {
		lost := w.fill(w.n(1), "k", 10, "v")
		w.n(3).servers[0].SetLag(2 * time.Second)
		loseValues(w.n(1), w.n(2))
		if missed := having(history.Miss, w.doAll(w.n(1), history.Get, lost, "")); len(missed) > 0 && !w.gossips() {
			w.t.Errorf("%v are misses", missed)
		}
		w.n(3).servers[0].SetLag(0)
		w.awaitValues(lost, "v")
	})
}

func TestSimRepairWhileCutOff(t *testing.T) {
	everyLevel(t, gossipLevels, coldTrio, func(w *world) {
		lost := w.fill(w.n(1), "k", 20, "v")
		w.partition(w.n(1))
		time.Sleep(time.Minute)
		loseValues(w.n(1))
		w.readsWithin(time.Second, w.n(1), lost, history.Miss)
		w.addsAll(w.n(1), lost[:10])
		w.heal()
		w.awaitValues(lost[:10], "added")
		w.awaitValues(lost[10:], "v")
		if stored := having(history.Stored, w.doAll(w.n(1), history.Add, lost, "again")); len(stored) > 0 {
			w.t.Errorf("add has overwritten %v", stored)
		}
	})
}

// After a partition the log reaches a controller sooner than the news that its peers are alive. It must not have the items
// evicted for which it has asked no peer.
func TestSimRepairEvictsNothingUnasked(t *testing.T) {
	everyLevel(t, orderedLevels, trio(), func(w *world) {
		kept, apart := w.fill(w.n(1), "kept", 20, "v"), w.bystander(w.leader(w.machines...))
		w.partition(apart)
		time.Sleep(15 * time.Second)
		apart.servers[0].Flush()
		for i, key := range kept {
			if i == len(kept)/4 {
				w.heal()
			}
			w.tasks.Go(func() { w.do(apart, history.Op{Kind: history.Get, Key: key}) })
			time.Sleep(100 * time.Millisecond)
		}
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

// Over an external backend a reconciliation brings no values. If its source is killed before they are fetched, the items
// are misses until it is back, and never have their former values.
func TestSimSourceIsKilledAfterAReconciliation(t *testing.T) {
	tune := func(c *controller.Config) {
		usePebble(c)
		c.MemoryLimit, c.HotCache = 64<<20, 0
	}
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true, tune: tune}, func(w *world) {
		source, all := w.n(1), w.fill(w.n(1), "k", 10, "old")
		w.partition(source)
		time.Sleep(10 * time.Second) // until no connection can deliver the writes later
		w.fill(source, "k", 10, "new")
		w.pour(source, keys("large", beyondTheLog/100_000), strings.Repeat("v", 100_000), 4, 20*time.Millisecond)
		w.heal()
		reconciled := w.awaitMessage("reconciled with a peer")
		w.kill(source)
		time.Sleep(10 * time.Second)
		w.readsWithin(time.Second, reconciled, all, history.Miss)
		w.start(source)
		w.awaitHealthy()
		w.awaitValues(all, "new")
	})
}
