package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/tests/simcache"
	"github.com/attunekv/attune/internal/tools/history"
)

// During a rolling restart that changes warm-from, each controller deletes keys only on the servers of its own list.
func TestSimChangeOfWarmFromBringsNoDeletedKeyBack(t *testing.T) {
	warmFrom := func(list string) func(*controller.Config) {
		servers, options, _ := strings.Cut(list, "?")
		return func(c *controller.Config) {
			c.WarmFrom = strings.TrimSuffix("memcached://"+servers+"?hash=modula&"+options, "&")
		}
	}
	const first, second = "127.9.2.1:11211", "127.9.2.2:11211"
	change := func(t *testing.T, list string, test func(w *world, former, added *simcache.Server)) {
		for name, s := range map[string]shape{"one shard": {level: eventual}, "shards": {level: linearizable, shards: 2}} {
			t.Run(name, func(t *testing.T) {
				s.controllers, s.tune = 3, warmFrom(first)
				simulateStart(t, s, func(w *world) {
					former, added := w.newServer(simcache.Options{}), w.newServer(simcache.Options{})
					w.start(w.machines...)
					w.awaitHealthy()
					w.tune = warmFrom(list)
					w.restart(w.n(1))
					w.awaitHealthy()
					test(w, former, added)
				})
			})
		}
	}
	staysDeleted := func(w *world, at *machine, items []string, on ...*simcache.Server) {
		for _, server := range on {
			for _, key := range items {
				server.Set(key, "old")
			}
		}
		w.doAll(at, history.Delete, items, "")
		time.Sleep(time.Minute) // until the tombstones are collected
		w.must(w.have(items, ""))
	}
	t.Run("other servers", func(t *testing.T) {
		change(t, second, func(w *world, former, added *simcache.Server) {
			staysDeleted(w, w.n(1), keys("first", 20), former)
			w.restart(w.n(2))
			w.awaitHealthy()
			w.restart(w.n(3))
			w.awaitHealthy()
			added.Set("next", "v")
			w.awaitValues([]string{"next"}, "v")
		})
	})
	t.Run("another namespace", func(t *testing.T) {
		change(t, first+"?namespace=shop", func(w *world, former, _ *simcache.Server) {
			staysDeleted(w, w.n(1), keys("outside", 20), former)
		})
	})
	t.Run("a further server", func(t *testing.T) {
		change(t, first+","+second, func(w *world, former, added *simcache.Server) {
			staysDeleted(w, w.n(1), keys("restarted", 20), former, added)
			staysDeleted(w, w.n(2), keys("running", 20), former, added)
		})
	})
}

func TestSimWarmFromComparesThePlacesOfKeys(t *testing.T) {
	const listed, reversed = "127.9.2.1:11211,127.9.2.2:11211", "127.9.2.2:11211,127.9.2.1:11211"
	for name, c := range map[string]struct {
		before, after string
		goesOn        bool
	}{
		"order with any":    {listed + "?hash=any", reversed + "?hash=any", true},
		"order with ketama": {listed + "?hash=ketama", reversed + "?hash=ketama", true},
		"order with modula": {listed + "?hash=modula", reversed + "?hash=modula", false},
		"another hash":      {listed + "?hash=modula", listed + "?hash=ketama", false},
	} {
		t.Run(name, func(t *testing.T) {
			s := shape{level: eventual, controllers: 2}
			s.tune = func(config *controller.Config) { config.WarmFrom = "memcached://" + c.before }
			simulateStart(t, s, func(w *world) {
				servers := []*simcache.Server{w.newServer(simcache.Options{}), w.newServer(simcache.Options{})}
				w.start(w.machines...)
				w.awaitHealthy()
				w.tune = func(config *controller.Config) { config.WarmFrom = "memcached://" + c.after }
				w.restart(w.n(1))
				w.awaitHealthy()
				items := keys("old", 10)
				for _, key := range items {
					servers[0].Set(key, "v")
					servers[1].Set(key, "v")
				}
				if c.goesOn {
					w.awaitValues(items, "v")
				} else {
					w.must(w.have(items, ""))
				}
			})
		})
	}
}

// The deletes have not reached the old server, as their keys were outside the mistyped namespace.
func TestSimCorrectedNamespaceBringsNoDeletedKeyBack(t *testing.T) {
	warmFrom := func(namespace string) func(*controller.Config) {
		return func(c *controller.Config) {
			c.WarmFrom = "memcached://127.9.2.1:11211?hash=modula&namespace=" + namespace
		}
	}
	simulateStart(t, shape{level: linearizable, controllers: 3, tune: warmFrom("shpo")}, func(w *world) {
		w.newServer(simcache.Options{}).Set("session", "old")
		w.start(w.machines...)
		w.awaitHealthy()
		w.say(w.n(1), "delete shop:session\r\n", "NOT_FOUND\r\n")
		w.tune = warmFrom("shop")
		w.restartInTurn(w.machines...)
		w.must(w.have([]string{"shop:session"}, ""))
	})
}

func TestSimFirstWriteOfAMoveNeedsNoQuorumAtEventual(t *testing.T) {
	s := shape{level: eventual, controllers: 3, shards: 2}
	s.tune = func(c *controller.Config) { c.WarmFrom = "memcached://127.9.2.1:11211?hash=modula" }
	simulateStart(t, s, func(w *world) {
		w.newServer(simcache.Options{})
		w.start(w.machines...)
		w.await("all are ready", w.allReady) // awaitHealthy would write
		w.kill(w.n(2), w.n(3))
		time.Sleep(10 * time.Second)
		w.say(w.n(1), "set k 0 0 1\r\nv\r\n", "STORED\r\n")
	})
}
