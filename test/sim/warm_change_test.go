package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// The deletes have reached only the servers of the former list.
func TestSimChangeOfWarmFromBringsNoDeletedKeyBack(t *testing.T) {
	const first, second = "127.9.2.1:11211", "127.9.2.2:11211"
	for list, sharesAServer := range map[string]bool{second: false, first + "," + second: true} {
		for name, s := range map[string]shape{"one shard": {level: eventual}, "shards": {level: linearizable, shards: 2}} {
			t.Run(list+", "+name, func(t *testing.T) {
				s.controllers = 3
				s.tune = func(c *controller.Config) { c.WarmFrom = "memcached://" + first }
				simulateStart(t, s, func(w *world) {
					former, added := w.newServer(simcache.Options{}), w.newServer(simcache.Options{})
					w.start(w.machines...)
					w.awaitHealthy()
					w.takeOver(w.n(1), clientPort)
					items := keys("deleted", 20)
					w.doAll(w.n(1), history.Delete, items, "")
					for _, key := range items {
						former.Set(key, "old")
						if sharesAServer {
							added.Set(key, "old")
						}
					}
					w.must(w.reloadWarmFrom("memcached://"+list+"?hash=modula", w.machines...))
					time.Sleep(time.Minute) // until the tombstones are collected
					w.must(w.have(items, ""))
					if !sharesAServer {
						added.Set("next", "v")
						w.awaitValues([]string{"next"}, "v")
						w.takeOver(w.n(2), clientPort)
						w.awaitValues([]string{"next"}, "v")
						w.must(w.have(items, ""))
					}
				})
			})
		}
	}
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
				w.say(w.n(1), "delete attune:take-over:force\r\n", "DELETED\r\n")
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
			addNamespacePort(c, namespace)
		}
	}
	simulateStart(t, shape{level: linearizable, controllers: 3, tune: warmFrom("shpo")}, func(w *world) {
		w.newServer(simcache.Options{}).Set("session", "old")
		w.start(w.machines...)
		w.awaitHealthy()
		w.takeOver(w.n(1), shopPort)
		w.say(w.n(1), "delete shop:session\r\n", "NOT_FOUND\r\n")
		w.tune = warmFrom("shop")
		w.restartInTurn(w.machines...)
		w.must(w.have([]string{"shop:session"}, ""))
	})
}
