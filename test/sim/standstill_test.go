package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// Without the offsets of the wall clocks, as in the directories of release 0.9.0, the clock of the log stands still while
// all controllers are stopped, and never catches up with that of the servers.
func TestSimRecordsExpireWhileAllAreStopped(t *testing.T) {
	s := trio()
	s.durable = true
	s.tune = func(c *controller.Config) { c.HotCache, c.Hooks.LogSegment = 0, 16<<10 }
	orderedLayouts(t, s, func(w *world) {
		var items []string
		for ttl := 20; ttl < 60; ttl++ {
			items = append(items, w.stream(w.n(1), fmt.Sprint("item", ttl, "-"), 2, ttl)...)
		}
		var kept []string
		for range 20 { // until the log has lost the items, as its replay would write them again
			kept = w.stream(w.n(1), "kept", 50, 0)
		}
		time.Sleep(time.Second)
		w.must(w.stop(w.machines...))
		w.removeOffsets(w.machines...)
		time.Sleep(40 * time.Second)
		w.start(w.machines...)
		w.await("all are ready", w.allReady)
		for round := range 20 {
			read := w.doAll(w.n(1), history.Get, items, "")
			w.must(noKeys("failed", having(history.Unknown, read)))
			if round == 0 && len(having(history.Miss, read)) == 0 {
				w.t.Fatal("no record has expired")
			}
			time.Sleep(2 * time.Second)
		}
		w.reportedNoLostValues()
		if w.journal.count("hold less than expected") > 0 {
			w.t.Error("expired records count as a lack of room")
		}
		w.must(w.have(kept, fillerValue))
	})
}
