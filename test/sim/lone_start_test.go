package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

func TestSimLastMachineRestartsAndServesTheCache(t *testing.T) {
	for _, shards := range []int{1, 2} {
		t.Run(fmt.Sprint(shards), func(t *testing.T) {
			s := sessionsBesideEventualKeys()
			s.shards = shards
			simulate(t, s, func(w *world) {
				last := w.n(3)
				pages, held := w.fill(last, "page", 20, "v"), w.fill(last, "lock:held", 5, "v")
				w.kill(w.machines...)
				w.start(last)
				for _, later := range []time.Duration{15 * time.Second, 30 * time.Second} {
					time.Sleep(later)
					w.must(w.have(pages, "v"))
					w.addsAll(last, keys(fmt.Sprint("after", later), 5))
					w.getsAre(history.Unknown, last, held)
					w.must(noKeys("granted", having(history.Stored, w.doAll(last, history.Add, keys("lock:", 3), "v"))))
				}
				w.start(w.except(last)...)
				w.awaitHealthy()
				w.awaitValues(held, "v")
			})
		})
	}
}
