package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/report/loss"
	"github.com/attunekv/attune/lab/history"
)

// While a controller is stopped, its peers delete items and collect the tombstones. It drops these items when it returns,
// while further writes arrive.
func TestSimOrderlyRestartReportsNoLoss(t *testing.T) {
	test := func(w *world) {
		kept, deleted := w.fill(w.n(3), "kept", 20, "v"), w.fill(w.n(3), "deleted", 20, "v")
		w.must(w.stop(w.n(3)))
		w.doAll(w.n(1), history.Delete, deleted, "")
		w.displaceUpdates(w.n(1))
		w.endWait()
		writers := w.startWriters(w.n(1), w.n(2))
		w.net.SetQuality(20*time.Millisecond, 0)
		w.start(w.n(3))
		w.awaitHealthy()
		for _, wr := range writers {
			wr.finish()
		}
		w.awaitValues(deleted, "")
		w.awaitValues(kept, "v")
		if drops, reports := w.journal.count("dropped items"), w.lossReports(loss.Expelled); drops == 0 || reports > 0 {
			w.t.Errorf("items were dropped %d times, with %d reports of a loss", drops, reports)
		}
	}
	s := modestTrio
	t.Run("one shard", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	s.level, s.shards = eventual, 4
	t.Run("shards", func(t *testing.T) { simulate(t, s, test) })
}

// displaceUpdates writes so much that earlier updates cannot be retransmitted.
func (w *world) displaceUpdates(m *machine) { w.fill(m, "large", 40, strings.Repeat("v", 500_000)) }

// Peers raise no alarm when tombstones end their wait for a stopped controller. So they must if that has cost writes.
func TestSimWritesBehindTheHorizonAreReported(t *testing.T) {
	test := func(w *world, displaced bool) {
		w.fill(w.n(3), "before", 1, "v")
		w.must(w.stop(w.n(3)))
		w.partition(w.n(3))
		w.start(w.n(3))
		w.await("n3 serves", func() error { return w.ready(w.n(3)) })
		written := w.fill(w.n(3), "k", 20, "v")
		if displaced {
			w.displaceUpdates(w.n(3))
		}
		time.Sleep(30 * time.Second)
		w.endWait()
		w.heal()
		w.awaitHealthy()
		time.Sleep(30 * time.Second)
		if err := w.have(written, "v"); err != nil && w.lossReports(loss.Expelled) == 0 {
			w.t.Errorf("no loss is reported, but %v", err)
		}
	}
	s := modestTrio
	t.Run("retransmitted", func(t *testing.T) { everyLevel(t, gossipLevels, s, func(w *world) { test(w, false) }) })
	t.Run("reconciled", func(t *testing.T) { everyLevel(t, gossipLevels, s, func(w *world) { test(w, true) }) })
}
