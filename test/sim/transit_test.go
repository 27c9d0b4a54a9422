package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// The last server with some values is flushed after a backfill has read them, and before it has stored them.
func TestSimValuesInTransitAreNotLost(t *testing.T) {
	slowRepair := func(c *controller.Config) {
		c.HotCache = 0
		c.RepairRate = 16 << 10
	}
	everyLevel(t, allLevels, shape{controllers: 2, serversEach: 1, tune: slowRepair}, func(w *world) {
		value := strings.Repeat("v", 1000)
		items := w.fill(w.n(1), "k", 100, value)
		time.Sleep(5 * time.Second)
		sent := w.sentBytes(w.n(1))
		w.n(2).servers[0].Restart()
		for w.sentBytes(w.n(1)) < sent+len(items)*len(value) {
			time.Sleep(100 * time.Millisecond)
		}
		if stored := len(w.n(2).servers[0].Keys()); stored >= len(items) {
			w.t.Fatal("the backfill has ended too soon")
		}
		w.n(1).servers[0].Restart()
		time.Sleep(time.Minute)
		w.must(w.have(items, value))
	})
}
