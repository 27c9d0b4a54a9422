package sim

import (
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
