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
		w.pour(w.n(1), slices.Concat(dead, live), "new", 40, 0)
		time.Sleep(time.Second)
		w.awaitValues(live, "new")
		proxy.FailKeys("")
		time.Sleep(5 * time.Second)
		w.awaitValues(dead, "new")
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

func TestSimSlowServerDelaysOnlyItsOwnRenewals(t *testing.T) {
	simulate(t, shape{level: eventual, controllers: 1, serversEach: 2, tune: smallWithoutHotCache}, func(w *world) {
		c := w.pipeline(w.n(1))
		defer c.Close()
		each := func(keys []string, command, reply string) {
			for chunk := range slices.Chunk(keys, 500) {
				var commands strings.Builder
				for _, key := range chunk {
					commands.WriteString(strings.Replace(command, "KEY", key, 1))
				}
				w.must(c.ask(commands.String(), strings.Repeat(reply, len(chunk))))
			}
		}
		many, sessions := keys("k", 30_000), keys("session", 40)
		each(many, "set KEY 0 600 1\r\nv\r\n", "STORED\r\n")
		each(sessions, "set KEY 0 2 1\r\nv\r\n", "STORED\r\n")
		onSlow := w.n(1).servers[0].Keys()
		sessions = slices.DeleteFunc(sessions, func(key string) bool { return slices.Contains(onSlow, key) })
		w.n(1).servers[0].SetLag(150 * time.Millisecond)
		each(many, "touch KEY 3600\r\n", "TOUCHED\r\n")
		time.Sleep(100 * time.Millisecond)
		each(sessions, "touch KEY 3600\r\n", "TOUCHED\r\n")
		time.Sleep(20 * time.Second)
		w.must(w.have(sessions, "v"))
	})
}
