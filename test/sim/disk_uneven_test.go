package sim

import (
	"testing"
	"time"
)

func TestSimDiskWithEverySecondWriteSlowYields(t *testing.T) {
	orderedLayouts(t, shape{controllers: 3, durable: true}, func(w *world) {
		slow := w.mostNeeded()
		slow.disk.uneven.Store(true)
		slow.disk.delay.Store(int64(900 * time.Millisecond))
		w.addFor(12*time.Second, w.except(slow)...)
		if failed := w.addFor(15*time.Second, w.except(slow)...); failed > 0 {
			w.t.Errorf("%d adds fail at healthy controllers", failed)
		}
		w.requireText(slow, "/readyz", "the disk is slow")
		w.mendDisk(slow)
		w.awaitHealthy()
	})
}
