package sim

import (
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

func TestSimReturningFollowerIsReadyWithItsSnapshot(t *testing.T) {
	s := shape{controllers: 3, durable: true}
	s.tune = func(c *controller.Config) { c.MemoryLimit, c.Hooks.LogSegment = 64<<20, 1<<20 }
	orderedLayouts(t, s, func(w *world) {
		leader := w.leader(w.machines...)
		follower := w.except(leader)[0]
		w.kill(follower)
		time.Sleep(5 * time.Second)
		for range 4 {
			w.pour(leader, keys("large", beyondTheLog/100_000), strings.Repeat("v", 100_000), 4, 20*time.Millisecond)
		}
		items := w.fill(leader, "item", 10, "v")
		w.net.SetDistance(func(_, _ netip.Addr) time.Duration { return 40 * time.Millisecond })
		before := w.journal.count("all values received")
		w.start(follower)
		for end := time.Now().Add(patience); follower.process.node.Load() == nil && time.Now().Before(end); {
			time.Sleep(10 * time.Millisecond)
		}
		if got := w.journal.count("all values received") - before; got < max(w.shards, 1) {
			w.t.Errorf("it accepts clients after %d snapshots", got)
		}
		w.readsWithin(time.Second, follower, items, history.Hit)
	})
}
