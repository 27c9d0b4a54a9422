package sim

import (
	"testing"
	"time"
)

func TestSimDiskRecovers(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, durable: true}, func(w *world) {
		w.hangDisk(w.n(3))
		w.fillDisk(w.n(2), belowReserve)
		time.Sleep(10 * time.Second)
		for _, m := range w.except(w.n(1)) {
			if failed, _ := w.probe(m); failed == 0 && (w.gossips() || m == w.n(2)) {
				w.t.Errorf("%v takes writes", m)
			}
			w.mendDisk(m)
		}
		w.awaitHealthy()
	})
}
