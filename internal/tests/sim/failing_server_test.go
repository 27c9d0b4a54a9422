package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/tests/simcache"
	"github.com/attunekv/attune/internal/tools/history"
)

func smallWithoutHotCache(c *controller.Config) { c.MemoryLimit, c.HotCache = 8<<20, 0 }

func TestSimServerBehindAProxyHarmsOnlyItsKeys(t *testing.T) {
	s := shape{controllers: 2, serversEach: 1, sharers: 2, server: simcache.Options{Proxy: true}, tune: smallWithoutHotCache}
	everyLevel(t, outerLevels, s, func(w *world) {
		live, dead := w.fill(w.n(1), "live", 30, "v"), w.fill(w.n(1), "dead", 10, "v")
		time.Sleep(time.Second)
		proxy := w.n(1).servers[0]
		proxy.FailKeys("dead")
		for range 3 {
			if hits := having(history.Hit, w.doAll(w.n(1), history.Get, slices.Concat(dead, live), "")); len(hits) != len(live) {
				w.t.Fatalf("%d of %d live keys were read", len(hits), len(live))
			}
		}
		for _, round := range keys("dead-", 60) {
			w.pour(w.n(1), keys(round+"-", 50), strings.Repeat("v", 10_000), 10, 20*time.Millisecond)
			if stored := w.pour(w.n(1), live, "new", 10, 0); stored != len(live) {
				w.t.Fatalf("%d of %d live keys were written", stored, len(live))
			}
		}
		if w.stat(w.n(1), "store_not_taken") == 0 {
			w.t.Error("the buffer has not filled, or nothing is counted")
		}
		w.awaitValues(live, "new")
		proxy.FailKeys("")
		w.awaitValues(dead, "v")
	})
}

func TestSimServerIsBackfilledBesideADeadOne(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 2, serversEach: 2, tune: smallWithoutHotCache}, func(w *world) {
		w.pour(w.n(1), keys("k", 10_000), "v", 500, 20*time.Millisecond)
		time.Sleep(2 * time.Second)
		healthy := w.n(1).servers[0]
		before := healthy.Stats().Items
		w.n(1).servers[1].Kill()
		w.pour(w.n(1), keys("k", 5000), "new", 500, 20*time.Millisecond)
		time.Sleep(5 * time.Second)
		healthy.Restart()
		time.Sleep(30 * time.Second)
		if now := healthy.Stats().Items; now != before {
			w.t.Errorf("the server has %d of its %d records again", now, before)
		}
	})
}
