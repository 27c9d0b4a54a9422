package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/test/simcache"
)

// roomyTrio is trio with servers that do not fill up.
func roomyTrio() shape {
	s := trio()
	s.server = simcache.Options{}
	return s
}

// pourMany stores small items, and waits until all servers have them and no others.
func (w *world) pourMany(n int) []string {
	w.t.Helper()
	w.say(w.n(1), "flush_all\r\n", "OK\r\n")
	all := keys("item", n)
	w.pour(w.n(1), all, "v", 200, 10*time.Millisecond)
	w.await("all servers have the items", func() error { return w.allHold(n) })
	w.awaitFilled()
	return all
}

func TestSimRefillProbesNoEmptyServer(t *testing.T) {
	const items = 10_000
	everyLevel(t, outerLevels, roomyTrio(), func(w *world) {
		all := w.pourMany(items)
		time.Sleep(5 * time.Second)
		m, server := w.n(1), w.n(1).servers[0]
		w.n(2).servers[0].Lose(all[:10]...) // the stream lacks these, whichever peer sends it
		w.n(3).servers[0].Lose(all[10:20]...)
		before := server.Stats()
		server.Restart()
		for began := time.Now(); m.records() < items && time.Since(began) < time.Minute; {
			time.Sleep(10 * time.Millisecond)
		}
		after := server.Stats()
		if probes, sets := after.Probes-before.Probes, after.Sets-before.Sets; probes > items/10 || sets != items {
			w.t.Errorf("%d probes and %d sets for %d items", probes, sets, items)
		}
		w.awaitFilled()
		w.must(w.have(all[:100], "v"))
	})
}

func TestSimRestartStoresNoOldValues(t *testing.T) {
	s := trio()
	s.durable = true
	twoLayouts(t, s, func(w *world) {
		kept, _ := w.overfill()
		w.say(w.n(1), "delete "+kept[0]+"\r\n", "DELETED\r\n")
		w.pour(w.n(1), kept[:50], fillerValue, 10, 20*time.Millisecond)
		time.Sleep(2 * time.Second)
		for _, m := range w.machines {
			before := m.servers[0].Stats()
			w.must(w.stop(m))
			w.start(m)
			w.awaitFilled()
			time.Sleep(time.Second)
			const marker = 1 // by which a controller finds out whether peers share its server
			if after := m.servers[0].Stats(); after.Sets > before.Sets+marker || after.Items != before.Items {
				w.t.Errorf("the server of %v went from %+v to %+v", m, before, after)
			}
		}
		w.serversEvictedNothing()
	})
}

// The logs have the only copies, and the servers are down or empty when the controllers start.
func TestSimReplayStoresWhatTheServersLack(t *testing.T) {
	s := trio()
	s.durable = true
	twoLayouts(t, s, func(w *world) {
		w.fill(w.n(1), "item", 100, "old")
		items := w.fill(w.n(1), "item", 100, fillerValue)
		for _, loseAll := range []func(*simcache.Server){(*simcache.Server).Restart, (*simcache.Server).Kill} {
			for _, m := range w.machines {
				w.kill(m)
				loseAll(m.servers[0])
			}
			for _, m := range w.machines {
				w.start(m)
			}
			time.Sleep(5 * time.Second)
			for _, server := range w.allServers {
				if !server.Running() {
					server.Restart()
				}
			}
			w.awaitFilled()
			w.must(w.have(items, fillerValue))
		}
	})
}

// Deletions that fill the queue make writes wait, and those that do not fit are left to a listing of the server.
func TestSimFlushKeepsThePaceOfTheServers(t *testing.T) {
	s := roomyTrio()
	s.tune = func(c *controller.Config) { c.HotCache, c.MemoryLimit = 0, 32<<20 }
	everyLevel(t, outerLevels, s, func(w *world) {
		w.pourMany(20_000)
		for _, server := range w.allServers {
			server.SetLag(50 * time.Millisecond)
		}
		listings := w.n(1).servers[0].Stats().Listings
		w.say(w.n(1), "flush_all\r\n", "OK\r\n")
		var longest time.Duration
		for range 100 {
			began := time.Now()
			w.say(w.n(1), "set light 0 0 1\r\nv\r\n", "STORED\r\n")
			longest = max(longest, time.Since(began))
			time.Sleep(30 * time.Millisecond)
		}
		w.await("the records are deleted", func() error { return w.allHold(1) })
		if n := w.n(1).servers[0].Stats().Listings - listings; n > 0 || longest > 20*time.Millisecond {
			w.t.Errorf("%d listings, and a set took %v", n, longest)
		}
	})
}

// Fast servers must not be kept busy with the deletions, either.
func TestSimFlushDeletesAtALimitedRate(t *testing.T) {
	const items = 20_000
	s := roomyTrio()
	s.tune = func(c *controller.Config) { c.HotCache, c.MemoryLimit = 0, 1<<30 }
	everyLevel(t, outerLevels, s, func(w *world) {
		w.pourMany(items)
		w.say(w.n(1), "flush_all\r\n", "OK\r\n")
		for range 50 {
			w.say(w.n(1), "set light 0 0 1\r\nv\r\n", "STORED\r\n")
			time.Sleep(10 * time.Millisecond)
		}
		if left := w.n(1).records(); left < items/4 {
			w.t.Errorf("%d of %d records are left after half a second", left, items)
		}
		time.Sleep(2 * time.Second)
		w.must(w.allHold(1))
	})
}

func TestSimRingKeepsWhatAPeerLacks(t *testing.T) {
	const written = 4_000_000
	value := strings.Repeat("v", written/200)
	roomy := func(c *controller.Config) { c.MemoryLimit = 1 << 30 }
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true, tune: roomy}, func(w *world) {
		for _, end := range []func(){func() { w.must(w.stop(w.n(3))) }, func() { w.kill(w.n(3)) }} {
			end()
			w.pour(w.n(1), keys("item", 200), value, 10, 20*time.Millisecond)
			time.Sleep(10 * time.Second)
			if held := w.stat(w.n(2), "ring_bytes"); held < written {
				w.t.Errorf("the ring has %d bytes, and a peer lacks %d", held, written)
			}
			w.start(w.n(3))
			w.await("it is ready", w.allReady)
			time.Sleep(3 * time.Second)
			for _, m := range w.machines {
				if held := w.stat(m, "ring_bytes"); held > written/2 {
					w.t.Errorf("the ring of %v has %d bytes that all peers have", m, held)
				}
			}
		}
	})
}
