package sim

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simnet"
)

// At causal and eventual, a conditional change does not undo a set or delete that it had not seen.

// everyBackendAndLayout runs a test on three controllers with one shard and with several, over every backend.
func everyBackendAndLayout(t *testing.T, test func(w *world)) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) { everyBackend(t, shape{controllers: 3, shards: shards}, test) })
	}
}

// sayEach sends commands for each key, which takes the place of KEY.
func (w *world) sayEach(m *machine, keys []string, commands, replies string) {
	w.t.Helper()
	for _, key := range keys {
		w.say(m, strings.ReplaceAll(commands, "KEY", key), strings.ReplaceAll(replies, "KEY", key))
	}
}

func TestSimBurstsEndInSomeOrder(t *testing.T) {
	test := func(w *world) {
		for _, delay := range []time.Duration{simnet.LocalDelay, 20 * time.Millisecond} {
			w.net.SetQuality(delay, 0)
			workloads := []history.Workload{history.Bursts, history.Mixed, history.Locks}
			for i := range workloads {
				workloads[i].Prefix = fmt.Sprint(delay.Microseconds(), ":")
			}
			l := w.startLoad(w.machines, 5*time.Millisecond, workloads...)
			l.stableOwners = true
			time.Sleep(time.Second + 400*delay)
			w.noFailures(l.finish())
		}
		if evicted := w.figure(w.n(1), "evictions"); evicted != 0 {
			w.t.Errorf("%d corrections count as evictions", evicted)
		}
	}
	everyBackendAndLayout(t, test)
	shared := coldTrio
	shared.sharers = 3
	t.Run("shared servers", func(t *testing.T) { everyLevel(t, gossipLevels, shared, test) })
}

func TestSimPartitionUndoesNoSetOrDelete(t *testing.T) {
	type exchange struct{ commands, replies string }
	blind := map[string]exchange{ // by the value that is right in the end
		"":  {"set KEY 0 0 1\r\n6\r\ndelete KEY\r\n", "STORED\r\nDELETED\r\n"},
		"7": {"delete KEY\r\nset KEY 0 0 1\r\n7\r\n", "DELETED\r\nSTORED\r\n"},
	}
	conditional := []exchange{
		{"touch KEY 900\r\n", "TOUCHED\r\n"},
		{"incr KEY 1\r\nincr KEY 1\r\n", "2\r\n3\r\n"},
		{"append KEY 0 0 1\r\n0\r\ntouch KEY 900\r\n", "STORED\r\nTOUCHED\r\n"},
		{"replace KEY 0 0 1\r\n5\r\n", "STORED\r\n"},
	}
	everyBackendAndLayout(t, func(w *world) {
		for round, sides := range [][2]*machine{{w.n(1), w.n(3)}, {w.n(3), w.n(1)}} {
			all := make(map[string][]string)
			for value := range blind {
				all[value] = w.fill(w.n(1), fmt.Sprint("k", round, "-", value, "-"), 10*len(conditional), "1")
			}
			w.partition(w.n(3))
			for value, e := range blind {
				w.sayEach(sides[0], all[value], e.commands, e.replies)
			}
			time.Sleep(5 * time.Second)
			for _, keys := range all {
				for i, e := range conditional {
					w.sayEach(sides[1], keys[10*i:][:10], e.commands, e.replies)
				}
			}
			w.heal()
			w.awaitHealthy()
			time.Sleep(settling)
			for value, keys := range all {
				w.must(w.have(keys, value))
			}
		}
	})
}

// A client at n3 logs out and in again. n1 revokes its touch of the old session, and that must not end the new one.
func TestSimRevocationSparesANewerValue(t *testing.T) {
	const touch = "touch KEY 900\r\n"
	bothLayouts(t, shape{controllers: 3}, func(w *world) {
		sessions := w.fill(w.n(1), "session", 30, "old")
		w.partition(w.n(3))
		time.Sleep(5 * time.Second)
		w.sayEach(w.n(3), sessions, "delete KEY\r\nset KEY 0 0 3\r\nnew\r\n", "DELETED\r\nSTORED\r\n")
		w.sayEach(w.n(1), sessions, touch, "TOUCHED\r\n")
		w.sayEach(w.n(3), sessions, touch, "TOUCHED\r\n")
		w.heal()
		w.awaitReplication()
		time.Sleep(settling)
		w.must(w.have(sessions, "new"))
	})
}

// The owner has lost its notes, and the deletes have left the ring of their controller.
func TestSimTouchRevivesNothingAfterFaults(t *testing.T) {
	everyBackendAndLayout(t, func(w *world) {
		ended, kept := w.fill(w.n(1), "ended", 30, "v"), w.fill(w.n(1), "kept", 30, "v")
		w.partition(w.n(1))
		w.sayEach(w.n(1), ended, "delete KEY\r\n", "DELETED\r\n")
		w.writeApart(w.n(1))
		for range 3 {
			w.sayEach(w.n(2), append(ended, kept...), "touch KEY 900\r\n", "TOUCHED\r\n")
		}
		if w.durable {
			w.kill(w.machines...)
			w.start(w.machines...)
		}
		w.heal()
		w.awaitHealthy()
		w.awaitReplication()
		w.awaitValues(ended, "")
		w.must(w.have(kept, "v"))
	})
}

// The revocation of a first touch has replaced the tombstone of the delete, and a restart leaves no other trace of that.
func TestSimSecondTouchRevivesNothing(t *testing.T) {
	shortRings := func(c *controller.Config) { c.MemoryLimit, c.Hooks.LogSegment = 32<<20, 128<<10 }
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true, tune: shortRings}, func(w *world) {
		const touch = "touch KEY 900\r\n"
		ended := w.fill(w.n(1), "ended", 10, "v")
		w.partition(w.n(1))
		w.partition(w.n(3))
		time.Sleep(settling)
		w.sayEach(w.n(1), ended, "delete KEY\r\n", "DELETED\r\n")
		w.sayEach(w.n(2), ended, touch, "TOUCHED\r\n")
		w.sayEach(w.n(3), ended, touch, "TOUCHED\r\n")
		w.kill(w.n(3))
		w.writeApart(w.n(1))
		w.heal()
		w.awaitValues(ended, "")
		time.Sleep(settling)
		w.restartInTurn(w.n(1), w.n(2))
		w.start(w.n(3))
		w.awaitHealthy()
		w.awaitReplication()
		time.Sleep(settling)
		w.must(w.have(ended, ""))
	})
}

// The set and the delete reach the owner after the add, one after the other.
func TestSimCorrectionSparesANewLock(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		w.net.SetQuality(20*time.Millisecond, 0)
		var held []string
		for _, lock := range keys("lock", 30) {
			var clients sync.WaitGroup
			clients.Go(func() { w.do(w.n(1), history.Op{Kind: history.Set, Key: lock, Value: "old"}) })
			time.Sleep(5 * time.Millisecond)
			clients.Go(func() { w.do(w.n(1), history.Op{Kind: history.Delete, Key: lock}) })
			time.Sleep(5 * time.Millisecond)
			if w.do(w.n(2), history.Op{Kind: history.Add, Key: lock, Value: "holder"}).Status == history.Stored {
				held = append(held, lock)
			}
			clients.Wait()
		}
		if len(held) < 20 { // an owner rightly refuses an add that arrives between the two
			w.t.Errorf("only %d locks were granted", len(held))
		}
		time.Sleep(settling)
		w.must(w.have(held, "holder"))
	})
}

// A set that is issued again does not escape what has followed it.
func TestSimCorrectionKeepsFlushesAndInvalidations(t *testing.T) {
	const set, touch = "set KEY 0 0 3\r\nnew\r\n", "touch KEY 900\r\n"
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		flushed, stale, cleared := w.fill(w.n(1), "f:", 5, "old"), w.fill(w.n(1), "s:", 5, "old"), w.fill(w.n(1), "c:", 5, "old")
		w.partition(w.n(3))
		for _, some := range [][]string{flushed, stale, cleared} {
			w.sayEach(w.n(1), some, set, "STORED\r\n")
		}
		w.say(w.n(1), "flush_prefix f:\r\n", "OK\r\n")
		time.Sleep(5 * time.Second)
		w.sayEach(w.n(3), flushed, touch, "TOUCHED\r\n")
		w.sayEach(w.n(3), stale, "md KEY I\r\n", "HD\r\n")
		w.sayEach(w.n(3), cleared, "md KEY x\r\n", "HD\r\n")
		w.heal()
		w.awaitHealthy()
		time.Sleep(settling)
		w.must(w.have(flushed, ""))
		w.sayEach(w.n(2), stale, "mg KEY v\r\n", "VA 3 X W\r\nnew\r\n")
		w.sayEach(w.n(2), cleared, "mg KEY v\r\n", "VA 0\r\n\r\n")
	})
}

// n3 issues the set again, and then learns of a newer touch, which needs the first record of that set.
func TestSimCorrectionSparesASharedRecord(t *testing.T) {
	shared := coldTrio
	shared.sharers = 3
	everyLevel(t, gossipLevels, shared, func(w *world) {
		items := w.fill(w.n(1), "k", 20, "old")
		w.partition(w.n(3))
		time.Sleep(5 * time.Second)
		w.fill(w.n(1), "k", len(items), "new")
		w.sayEach(w.n(3), items, "touch KEY 900\r\n", "TOUCHED\r\n")
		w.sayEach(w.n(1), items, "touch KEY 900\r\n", "TOUCHED\r\n")
		w.heal()
		w.awaitHealthy()
		time.Sleep(settling)
		w.must(w.have(items, "new"))
	})
}

// A shard begins anew, and later gets the updates by which a resharding had filled its former replica.
func TestSimCorrectionRepeatsNoCopy(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 1, replaceAfter: shortReplace}, func(w *world) {
		locks := keys("lock", 90)
		w.doAll(w.n(1), history.Add, locks, "first")
		w.must(w.reshard(w.n(1), 3, 1))
		w.must(w.awaitResharding(w.n(1)))
		w.awaitHealthy()
		w.partition(w.n(3))
		time.Sleep(5 * shortReplace)
		retaken := having(history.Stored, w.doAll(w.n(1), history.Add, locks, "second"))
		if len(retaken) == 0 {
			w.t.Fatal("no shard has begun anew")
		}
		w.heal()
		w.awaitHealthy()
		time.Sleep(settling)
		w.must(w.have(retaken, "second"))
	})
}
