package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// A controller that has only hung finds the news of its removal in its sockets.
func TestSimRemovedControllerWakes(t *testing.T) {
	inLayouts(t, map[string]shape{
		"one shard":   {controllers: 3, durable: true},
		"no data-dir": {controllers: 3},
		"shards":      {controllers: 4, durable: true, shards: 2, replicas: 3},
	}, func(w *world) {
		kept, deleted := w.fill(w.n(1), "kept", 20, "v"), w.fill(w.n(1), "deleted", 20, "v")
		time.Sleep(time.Second)
		hanging := w.machines[w.rand.IntN(len(w.machines))]
		at := w.except(hanging)[0]
		w.freeze(hanging)
		time.Sleep(noticed)
		w.removeForGood(at, hanging)
		gone := having(history.Deleted, w.doAll(at, history.Delete, deleted, ""))
		hanging.setFrozen(false)
		for range 2 {
			time.Sleep(10 * time.Second)
			w.awaitHealthy()
			w.must(w.have(kept, "v"))
			w.must(w.have(gone, ""))
			if w.durable {
				w.restart(hanging)
			}
		}
	})
}
