package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// The journal of n1 has old values. The new ones come from a peer that leaves, and a replay must not overwrite them.
func TestSimValuesOfAHandoverSurviveAKill(t *testing.T) {
	onDisk := func(c *controller.Config) {
		c.Backend, c.HotCache, c.MemoryLimit = "pebble://"+c.DataDir+"/pebble", 0, 32<<20
	}
	everyLevel(t, gossipLevels, shape{controllers: 2, durable: true, tune: onDisk}, func(w *world) {
		w.fill(w.n(1), "kept", 20, "old")
		w.partition(w.n(2))
		time.Sleep(6 * time.Second) // until the connections have broken
		kept := w.fill(w.n(2), "kept", 20, "new")
		w.pour(w.n(2), slices.Repeat([]string{"large"}, 100), strings.Repeat("v", 100_000), 1, time.Millisecond)
		w.heal()
		time.Sleep(settling)
		w.leave(w.n(2))
		w.kill(w.n(1))
		w.start(w.n(1))
		w.await("it is ready", w.allReady)
		w.must(w.have(kept, "new"))
	})
}
