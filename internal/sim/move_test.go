package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/internal/history"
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
		if failed := failures(l.finish()); len(failed) > 0 {
			w.t.Errorf("%d commands failed: %v", len(failed), failed[0])
		}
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
