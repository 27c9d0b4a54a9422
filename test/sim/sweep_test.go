package sim

import (
	"fmt"
	"testing"
	"time"
)

// A controller deletes the records of a shard that it no longer has, even if it is removing the files of that shard
// at the time of the sweep.
func TestSimSweepWhileFilesAreRemoved(t *testing.T) {
	const (
		items   = 60
		removal = 10 * time.Second
		removed = "removed the files of a shard that others hold now" // is logged before the removal counts as over
	)
	s := coldTrio
	s.shards, s.replicas, s.durable = 3, 2, true
	everyLevel(t, outerLevels, s, func(w *world) {
		stored := w.fill(w.n(1), "flood", items, "v")
		w.journal.delayAt(removed, removal)
		w.migrate("", "shards=2")
		w.awaitMessage(removed)
		time.Sleep(2 * removal)
		w.wantRecords(items)
		w.must(w.have(stored, "v"))
	})
}

// The source of a migration stays open for half a second, for the requests in flight. A peer may have a sweep due then,
// here from the migration before.
func TestSimSweepSparesARetiredShardThatIsStillOpen(t *testing.T) {
	const items = 60
	s := coldTrio
	s.shards, s.replicas, s.sharers = 3, 1, 3
	everyLevel(t, outerLevels, s, func(w *world) {
		w.say(w.n(1), "flush_all\r\n", "OK\r\n")
		w.fill(w.n(1), "item", items, "v")
		for round := range 12 {
			w.must(w.setKeyspace(w.n(1), "", fmt.Sprint("shards=", 2+round%2)))
			time.Sleep(300 * time.Millisecond)
			if records := w.n(1).records(); records < 2*items {
				w.t.Fatalf("round %d: source and target have only %d records", round, records)
			}
			time.Sleep(time.Duration(round) * 70 * time.Millisecond)
		}
		time.Sleep(5 * time.Second)
		if records := w.n(1).records(); records != items {
			w.t.Errorf("%d records are left of %d items", records, items)
		}
	})
}

// A peer closes a retired shard within a moment, so the wait for that is only reported when it lasts.
func TestSimSweepReportsALongWaitForARetiredShard(t *testing.T) {
	const (
		items   = 60
		closing = 2 * time.Minute
		closed  = "closed a replica whose keys have moved" // is logged before the replica counts as closed
		waits   = "records of shards that have moved away stay in the backend for now"
	)
	s := coldTrio
	s.shards, s.replicas, s.sharers, s.durable = 3, 1, 3, true
	everyLevel(t, linearizableOnly, s, func(w *world) {
		w.say(w.n(1), "flush_all\r\n", "OK\r\n")
		w.fill(w.n(1), "item", items, "v")
		w.journal.delayAt(closed, closing)
		w.migrate("", "shards=2")
		w.awaitMessage(closed)
		w.kill(w.n(1))
		w.start(w.n(1)) // a sweep is due after each start
		before := w.journal.count(waits)
		time.Sleep(20 * time.Second)
		early := w.journal.count(waits) - before
		time.Sleep(20 * time.Second)
		if late := w.journal.count(waits) - before; early > 0 || late == 0 {
			w.t.Errorf("the wait is reported %d times after 20 s, and %d times after 40 s", early, late)
		}
		time.Sleep(2 * closing)
		if records := w.n(1).records(); records != items {
			w.t.Errorf("%d records are left of %d items", records, items)
		}
	})
}
