package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/replica/policy"
)

// orderedLayouts runs a test at linearizable, with one shard and with several.
func orderedLayouts(t *testing.T, s shape, test func(w *world)) {
	t.Run("one shard", func(t *testing.T) { everyLevel(t, orderedLevels[:1], s, test) })
	s.shards = 2
	t.Run("shards", func(t *testing.T) { everyLevel(t, orderedLevels[:1], s, test) })
}

func (w *world) getsAre(want history.Status, m *machine, keys []string) {
	w.t.Helper()
	if read := w.doAll(m, history.Get, keys, ""); len(having(want, read)) != len(keys) {
		w.t.Fatalf("not all gets are %v: %v", want, read)
	}
}

// The server of n3 survives, so that its return shows which items were evicted.
func TestSimTwoOfThreeReturnWithEmptyServers(t *testing.T) {
	for eviction, want := range map[policy.Eviction]history.Status{policy.Adaptive: history.Miss, policy.None: history.Unknown} {
		s := trio()
		s.durable, s.tune = true, func(c *controller.Config) { c.HotCache, c.Eviction = 0, eviction }
		t.Run(eviction.String(), func(t *testing.T) {
			orderedLayouts(t, s, func(w *world) {
				items := w.fill(w.n(1), "item", 30, "v")
				early, late, unread := items[:10], items[10:20], items[20:]
				time.Sleep(time.Second)
				w.kill(w.machines...)
				w.start(w.n(1), w.n(2))
				w.await("both are ready", w.allReady)
				w.n(1).servers[0].Restart() // only now, as the replay of a short log restores all values
				w.n(2).servers[0].Restart()
				w.must(noKeys("missed", having(history.Miss, w.doAll(w.n(1), history.Get, early, ""))))
				time.Sleep(11 * time.Second)
				w.getsAre(want, w.n(1), late)
				if want == history.Miss {
					w.addsAll(w.n(2), late)
				}
				time.Sleep(20 * time.Second)
				w.start(w.n(3))
				w.awaitValues(early, "v")
				w.awaitValues(unread, "v")
			})
		})
	}
}
