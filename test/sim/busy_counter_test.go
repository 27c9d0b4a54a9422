package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// The writes to a full cache soon make all controllers replace their logs by a state. They are killed just then,
// while the newest values of the counters are still in the write-behind queues.
func TestSimBusyCountersOutliveAKillAfterACheckpoint(t *testing.T) {
	s := trio()
	s.durable = true
	s.tune = func(c *controller.Config) { c.Hooks.LogSegment = 32 << 10 }
	twoLayouts(t, s, func(w *world) {
		w.stream(w.n(1), "item", serverItems, 0)
		counters := w.fill(w.n(1), "counter", 8, "0")
		time.Sleep(history.ReplicationDelay)
		count := func() {
			for _, key := range counters {
				if out := w.do(w.n(2), history.Op{Kind: history.Incr, Key: key, Delta: 1}); out.Status == history.NotFound {
					w.t.Fatalf("%s is gone", key)
				}
			}
		}
		for kill := range 3 {
			count()
			count()
			w.doAll(w.n(1), history.Set, keys(fmt.Sprint("page", kill, "-"), 24), fillerValue)
			time.Sleep(w.between(2*time.Millisecond, 8*time.Millisecond))
			w.kill(w.machines...)
			w.start(w.machines...)
			w.awaitHealthy()
			w.awaitFilled()
		}
		count()
	})
}

// While all servers are down, only the queues and the logs have new values. States replace the logs all the same.
func TestSimQueuedValuesOutliveAKillAfterACheckpoint(t *testing.T) {
	s := trio()
	s.durable = true
	s.tune = func(c *controller.Config) { c.Hooks.LogSegment = 32 << 10 }
	twoLayouts(t, s, func(w *world) {
		for _, server := range w.allServers {
			server.Kill()
		}
		items := w.fill(w.n(1), "item", 20, "v")
		for range 2 {
			for range 5 {
				w.fill(w.n(1), "page", 24, fillerValue)
				time.Sleep(time.Second)
			}
			w.kill(w.machines...)
			w.start(w.machines...)
			time.Sleep(10 * time.Second)
		}
		for _, server := range w.allServers {
			server.Restart()
		}
		w.awaitHealthy()
		w.awaitFilled()
		w.must(w.have(items, "v"))
	})
}
