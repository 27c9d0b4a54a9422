package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

func (w *world) reportedNoLostValues() {
	w.t.Helper()
	if w.journal.count("no backend has their values") > 0 {
		w.t.Error("values were reported as lost")
	}
}

// After the first break n1 and n2 have only the index. They must not outvote n3, which has the values.
func TestSimMissingWhileALinkBreaksTwice(t *testing.T) {
	test := func(w *world) {
		source := w.n(3)
		w.partition(source)
		time.Sleep(10 * time.Second) // until no connection can deliver the writes later
		carts := w.fill(source, "cart", 40, "v")
		w.pour(source, keys("large", beyondTheLog/100_000), strings.Repeat("v", 100_000), 4, 20*time.Millisecond)
		w.heal()
		for _, m := range w.except(source) {
			w.await("the peers have the index", func() error {
				_, absent := w.indexed(m, carts)
				return noKeys("absent", absent)
			})
		}
		w.partition(source)
		var missed []string
		for range 10 { // before and after n3 counts as dead
			missed = having(history.Miss, w.doAll(w.n(1), history.Get, carts, ""))
			time.Sleep(time.Second)
		}
		if len(missed) < 10 {
			w.t.Fatalf("only %d carts were out of reach", len(missed))
		}
		added, kept := missed[:5], missed[5:]
		w.addsAll(w.n(2), added)
		w.heal()
		w.awaitValues(added, "added")
		w.awaitValues(kept, "v")
		w.must(noKeys("overwritten by add", having(history.Stored, w.doAll(w.n(1), history.Add, carts, "again"))))
		w.reportedNoLostValues()
	}
	slowRepair := func(c *controller.Config) { c.MemoryLimit, c.HotCache, c.RepairRate = 64<<20, 0, 256<<10 }
	overPebble := func(c *controller.Config) {
		usePebble(c)
		slowRepair(c)
	}
	for name, s := range map[string]shape{
		"memcached":        {controllers: 3, serversEach: 1, tune: slowRepair},
		"memcached shards": {controllers: 3, serversEach: 1, shards: 2, tune: slowRepair},
		"pebble":           {controllers: 3, durable: true, tune: overPebble},
	} {
		t.Run(name, func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	}
}

// readDuringAStall reads items at n1 while the server of n3, which has their only values, stalls. All must survive that.
func (w *world) readDuringAStall(items []string, value string) {
	w.n(3).servers[0].SetLag(time.Minute)
	for range 4 {
		read := w.doAll(w.n(1), history.Get, items, "")
		if len(having(history.Hit, read)) == len(items) {
			w.t.Fatal("no value is out of reach")
		}
		if !w.gossips() {
			w.must(noKeys("missed", having(history.Miss, read)))
		}
		time.Sleep(time.Second)
	}
	w.n(3).servers[0].SetLag(0)
	w.awaitValues(items, value)
	w.reportedNoLostValues()
}

// The first reads come before any controller has noticed a restart.
func TestSimMissingAfterTwoServersRestart(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		items := w.fill(w.n(1), "item", 40, "v")
		time.Sleep(2 * time.Second)
		w.n(1).servers[0].Restart()
		w.n(2).servers[0].Restart()
		w.readDuringAStall(items, "v")
	})
}

func TestSimMissingAfterTwoMachinesCrash(t *testing.T) {
	s := trio()
	s.tune = func(c *controller.Config) { c.HotCache, c.RepairRate = 0, 16<<10 }
	everyLevel(t, gossipLevels, s, func(w *world) {
		items := w.fill(w.n(1), "item", 100, fillerValue)
		// The ring of n3 must drop these updates, or it may send the values to the new members.
		w.pour(w.n(1), slices.Repeat([]string{"other"}, beyondTheLog/len(fillerValue)), fillerValue, 16, time.Millisecond)
		time.Sleep(time.Second)
		for _, m := range w.machines[:2] {
			w.kill(m)
			m.servers[0].Restart()
		}
		w.start(w.machines[:2]...)
		w.await("all are ready", w.allReady)
		w.readDuringAStall(items, fillerValue)
	})
}

// A read must not evict what only a stopped controller has.
func TestSimMissingWhileAControllerIsAway(t *testing.T) {
	s := trio()
	s.durable = true
	everyLayout(t, s, func(w *world) {
		items := w.fill(w.n(1), "item", 20, "v")
		w.must(w.stop(w.n(3)))
		w.n(1).servers[0].Restart()
		w.n(2).servers[0].Restart()
		time.Sleep(5 * time.Second)
		w.doAll(w.n(1), history.Get, items, "")
		w.start(w.n(3))
		w.awaitValues(items, "v")
		w.reportedNoLostValues()
	})
}

// With one dead machine, what the other servers evict is an ordinary miss, also after audits have found it. What they have
// lost in an earlier restart is not, in the first ten seconds.
func TestSimMissingByEvictionBesideADeadMachine(t *testing.T) {
	s := trio()
	s.durable = true
	everyLayout(t, s, func(w *world) {
		kept := w.fill(w.n(1), "kept", 20, "v")
		w.kill(w.n(3))
		w.n(1).servers[0].Restart()
		w.n(2).servers[0].Restart()
		time.Sleep(4 * time.Second)
		evicted := w.fill(w.n(1), "evicted", 20, "v")
		loseValues(w.n(1), w.n(2))
		time.Sleep(5 * time.Second)
		w.readsWithin(time.Second, w.n(1), evicted, history.Miss)
		w.addsAll(w.n(2), evicted)
		w.doAll(w.n(1), history.Get, kept, "")
		w.start(w.n(3))
		w.awaitValues(kept, "v")
	})
}

// The server of the controller that copies the items is flushed in the middle of the copy.
func TestSimMissingDuringAResharding(t *testing.T) {
	s := shape{controllers: 3, serversEach: 1, tune: func(c *controller.Config) { c.HotCache, c.RepairRate = 0, 128<<10 }}
	everyLevel(t, outerLevels, s, func(w *world) {
		value := strings.Repeat("v", 200)
		items := keys("item", 5000)
		w.pour(w.n(1), items, value, 100, time.Millisecond)
		time.Sleep(2 * time.Second)
		w.must(w.reshard(w.n(1), 2, 3))
		time.Sleep(3 * time.Second)
		w.n(1).servers[0].Flush()
		time.Sleep(3 * time.Second)
		unlimited := w.config(w.n(1)) // or the copy would give up waiting for the backfill
		unlimited.RepairRate = 0
		w.must(w.n(1).process.node.Load().Reconfigure(unlimited))
		w.awaitMessage("the keys of a keyspace have migrated")
		w.awaitHealthy()
		w.must(w.have(items, value))
	})
}

// noKeys returns an error that says what has happened to some keys, if there are any.
func noKeys(what string, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	return fmt.Errorf("%d keys were %s, such as %s", len(keys), what, keys[0])
}

// The clock of the log stands still without a quorum, but the servers go on expiring records. That is no loss.
func TestSimRecordsExpireWithoutAQuorum(t *testing.T) {
	everyLevel(t, orderedLevels, coldTrio, func(w *world) {
		items := w.stream(w.n(1), "item", 20, 3)
		time.Sleep(time.Second)
		w.breakLink(w.n(1), w.n(2))
		w.breakLink(w.n(1), w.n(3))
		w.breakLink(w.n(2), w.n(3))
		time.Sleep(20 * time.Second)
		w.heal()
		w.doAll(w.n(1), history.Get, items, "")
		w.awaitHealthy()
		w.must(w.have(items, ""))
		w.reportedNoLostValues()
		if w.journal.count("hold less than expected")+w.journal.count("the backfill is blocked") > 0 {
			w.t.Error("expired records count as missing")
		}
	})
}
