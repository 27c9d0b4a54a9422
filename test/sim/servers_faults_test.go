package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// All controllers change their lists at the same moment, so no peer has a record at its new place.
func TestSimServersChangeUnderWrites(t *testing.T) {
	type list = []*simcache.Server
	s := trio()
	s.serversEach = 2
	everyLayout(t, s, func(w *world) {
		items := w.fill(w.n(1), "item", 150, "v")
		load := w.startLoad(w.machines, 50*time.Millisecond, history.UniqueSets, history.Registers)
		var removed list
		add := func(l list) list { return append(l, w.newServer(w.server)) }
		rotate := func(l list) list { return append(l[1:], l[0]) }
		remove := func(l list) list {
			removed = append(removed, l[0])
			return l[1:]
		}
		for _, changes := range [][]func(list) list{{add}, {rotate}, {remove}, {add, remove, rotate}} {
			for _, change := range changes {
				time.Sleep(w.between(0, 300*time.Millisecond))
				for _, m := range w.machines {
					w.setServers(m, change(m.servers)...)
				}
			}
			w.awaitFilled()
			for _, server := range removed {
				server.Kill()
			}
		}
		w.noFailures(load.finish())
		w.must(w.allHold(w.figure(w.n(1), "curr_items")))
		w.must(w.have(items, "v"))
	})
}

func TestSimServersChangeWhileFull(t *testing.T) {
	twoLayouts(t, trio(), func(w *world) {
		kept, _ := w.overfill()
		for _, m := range w.machines {
			w.setServers(m, m.servers[0], w.newServer(w.server))
		}
		w.awaitFilled()
		w.must(w.allHold(len(kept)))
		time.Sleep(time.Second)
		more := w.stream(w.n(1), "more", 200, 0)
		time.Sleep(history.ReplicationDelay)
		w.must(w.allHold(len(kept) + len(more)))
		for _, m := range w.machines {
			w.setServers(m, m.servers[1])
		}
		w.awaitFilled()
		time.Sleep(time.Second)
		left := w.figure(w.n(1), "curr_items")
		if left < serverItems*3/4 || left > serverItems {
			w.t.Errorf("%d items are left for one server, want nearly %d", left, serverItems)
		}
		w.must(w.allHold(left))
		w.serversEvictedNothing()
	})
}

func TestSimServersRestartInTurn(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		kept, _ := w.overfill()
		w.restartServersInTurn(len(kept))
	})
}

// restartServersInTurn goes on as soon as a controller is filled. No client reads, so there is no read repair.
func (w *world) restartServersInTurn(items int) {
	w.t.Helper()
	for _, m := range w.machines {
		w.journal.note("restart the server of %v", m)
		m.servers[0].Restart()
		m.servers[0].SetLag(5 * time.Millisecond) // so each step of the backfill is seen
		for began := time.Now(); w.filled(m) != nil; {
			if time.Since(began) > 5*time.Second {
				w.t.Fatal(w.filled(m))
			}
		}
		if n := m.records(); n != items {
			w.t.Fatalf("%v is filled with %d of %d records", m, n, items)
		}
		m.servers[0].SetLag(0)
	}
	w.must(w.allHold(items))
}

func TestSimServersFlushedByANeighbour(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		kept, _ := w.overfill()
		for range 3 { // repeated flushes are no sign of a small server
			w.n(2).servers[0].Flush()
			time.Sleep(2 * time.Second)
			w.must(w.allHold(len(kept)))
		}
	})
}

func TestSimServersGetTheWritesThatTheyMissed(t *testing.T) {
	for name, c := range map[string]struct{ begin, end func(*simcache.Server) }{
		"killed": {(*simcache.Server).Kill, (*simcache.Server).Restart},
		"hung":   {func(s *simcache.Server) { s.SetLag(time.Hour) }, func(s *simcache.Server) { s.SetLag(0) }},
	} {
		t.Run(name, func(t *testing.T) {
			everyLayout(t, trio(), func(w *world) {
				kept, _ := w.overfill()
				c.begin(w.n(3).servers[0])
				time.Sleep(3 * time.Second)
				written := w.stream(w.n(1), "later", 200, 0)
				time.Sleep(10 * time.Second)
				if w.filled(w.n(3)) == nil {
					w.t.Error("n3 is filled while its server is down")
				}
				kept, _ = w.indexed(w.n(1), append(kept, written...))
				c.end(w.n(3).servers[0])
				w.awaitFilled()
				w.must(w.allHold(len(kept)))
			})
		})
	}
}

func TestSimServersAllRestart(t *testing.T) {
	everyLayout(t, trio(), func(w *world) {
		lost, _ := w.overfill()
		for _, s := range w.allServers {
			s.Restart()
		}
		time.Sleep(3 * time.Second)
		w.must(w.allHold(0))
		w.awaitFilled()
		w.agreeOnAbsence(w.n(2), lost[:10])
		w.overfill() // the capacity is as before
	})
}

// The last running controller must not evict what the servers of the stopped ones still have.
func TestSimServersOfStoppedPeersKeepTheItems(t *testing.T) {
	s := trio()
	s.durable = true
	everyLevel(t, allLevels, s, func(w *world) {
		items := w.stream(w.n(1), "item", 50, 0)
		time.Sleep(history.ReplicationDelay)
		w.must(w.stop(w.n(2), w.n(3)))
		w.n(1).servers[0].Restart()
		time.Sleep(10 * time.Second)
		w.start(w.n(2), w.n(3))
		w.awaitFilled()
		w.must(w.have(items, fillerValue))
	})
}

func TestSimServersOutliveTheCluster(t *testing.T) {
	s := trio()
	s.durable = true
	everyLayout(t, s, func(w *world) {
		kept, _ := w.overfill()
		for _, end := range []func(...*machine){w.kill, func(all ...*machine) { w.must(w.stop(all...)) }} {
			end(w.machines...)
			w.start(w.machines...)
			w.awaitFilled()
			w.must(w.allHold(len(kept)))
		}
		// An eviction can delete a record only if the index has learned its key again.
		w.stream(w.n(1), "later", 200, 0)
		time.Sleep(time.Second)
		w.must(w.allHold(w.figure(w.n(1), "curr_items")))
		w.serversEvictedNothing()
	})
}

func proxiedTrio() shape {
	s := trio()
	s.server.Proxy = true
	return s
}

func TestSimServersBehindAProxyShowTheirSizeByLosses(t *testing.T) {
	const room = serverItems * 4 / 3
	everyLayout(t, proxiedTrio(), func(w *world) {
		w.stream(w.n(1), "item", 550, 0)
		// A bound grows until the servers lose records again, after about 16 s. So it is judged while it is new.
		bounded := func(m *machine) bool { return w.metric(m, "attune_backend_capacity_bytes", "") > 0 }
		for round := 0; !slices.ContainsFunc(w.machines, bounded); round++ {
			if round == 40 {
				w.t.Fatal("no controller has learned a bound in 20 s")
			}
			w.stream(w.n(1), fmt.Sprint("more", round, "-"), 20, 0)
			time.Sleep(500 * time.Millisecond)
		}
		w.awaitFilled()
		if w.sharded() {
			return // the first bound of several shards is rough, as docs/design/corner-cases.md says
		}
		before := w.serverTotals().Evictions
		// A learned bound has a margin of seven items, and perhaps only a peer has learned it. A burst would overrun that.
		for i := range 100 {
			w.stream(w.n(1), fmt.Sprint("later", i, "-"), 1, 0)
			time.Sleep(30 * time.Millisecond)
		}
		if n := w.serverTotals().Evictions - before; n > 30 {
			w.t.Errorf("the servers still evict for %d of 300 records", n)
		}
		if n := w.figure(w.n(1), "curr_items"); n < room*2/3 || n > room+len(probeKeys) {
			w.t.Errorf("%d items are cached in servers that hold %d", n, room)
		}
	})
}

func TestSimServersBehindAProxyRestartWithoutShrinking(t *testing.T) {
	everyLayout(t, proxiedTrio(), func(w *world) {
		items := len(w.stream(w.n(1), "item", 300, 0)) + len(probeKeys)
		w.restartServersInTurn(items)
		w.n(2).servers[0].Restart()
		items += len(w.stream(w.n(1), "later", 100, 0))
		time.Sleep(5 * time.Second)
		w.must(w.allHold(items))
		for _, m := range w.machines {
			if bound := w.metric(m, "attune_backend_capacity_bytes", ""); bound != 0 {
				w.t.Errorf("%v has limited itself to %d bytes", m, bound)
			}
		}
	})
}

// Only the server of n3 still has the values. They must not count as lost while they are out of reach.
func TestSimServersAwaitTheLastCopy(t *testing.T) {
	for name, hide := range map[string]func(w *world, m *machine){
		"hung server":       func(_ *world, m *machine) { m.servers[0].SetLag(time.Hour) },
		"partition":         func(w *world, m *machine) { w.partition(m) },
		"killed controller": func(w *world, m *machine) { w.kill(m) },
	} {
		t.Run(name, func(t *testing.T) {
			twoLayouts(t, trio(), func(w *world) {
				items := w.fill(w.n(1), "item", 60, "v")
				hide(w, w.n(3))
				w.n(1).servers[0].Restart()
				w.n(2).servers[0].Restart()
				time.Sleep(20 * time.Second)
				w.n(3).servers[0].SetLag(0)
				w.heal()
				if w.n(3).process == nil {
					w.start(w.n(3))
				}
				w.awaitHealthy()
				w.awaitFilled()
				w.must(w.allHold(len(items) + len(probeKeys)))
			})
		})
	}
}

func TestSimServersDeadOneIsReplaced(t *testing.T) {
	twoLayouts(t, trio(), func(w *world) {
		items := w.fill(w.n(1), "item", 60, "v")
		for i, m := range w.machines[:2] {
			m.servers[0].Kill()
			time.Sleep(time.Duration(i) * 5 * time.Second) // n1 has not noticed the failure
			w.setServers(m, w.newServer(w.server))
			w.awaitFilled()
			w.must(w.allHold(len(items) + len(probeKeys)))
		}
	})
}

func TestSimServersFloodedByANeighbour(t *testing.T) {
	twoLayouts(t, trio(), func(w *world) {
		w.overfill()
		server := w.n(2).servers[0]
		server.Fill("neighbour", 200, len(fillerValue))
		time.Sleep(5 * time.Second)
		w.awaitFilled()
		if n := w.figure(w.n(1), "curr_items"); n < serverItems/2 {
			w.t.Errorf("%d items are left, while the neighbour leaves room for 260", n)
		}
		server.Lose(keys("neighbour", 200)...)
		w.must(w.allHold(w.figure(w.n(1), "curr_items")))
		time.Sleep(2 * time.Minute)
		w.overfill() // the capacity is as before
	})
}

// A proxy usually has several servers, which an operator restarts one after the other.
func TestSimServersBehindOneProxyRestartInTurn(t *testing.T) {
	twoLayouts(t, proxiedTrio(), func(w *world) {
		items, proxy := len(w.stream(w.n(1), "item", 300, 0))+len(probeKeys), w.n(2).servers[0]
		for range 10 {
			proxy.Lose(proxy.Keys()[:items/2]...)
			w.awaitFilled()
			w.must(w.allHold(items))
		}
	})
}

func TestSimServersOfASingleController(t *testing.T) {
	s := trio()
	s.controllers, s.tune = 1, func(c *controller.Config) { c.HotCache, c.Join = 0, nil }
	everyLevel(t, outerLevels, s, func(w *world) {
		kept, _ := w.overfill()
		w.must(w.allHold(len(kept)))
		w.serversEvictedNothing()
		w.n(1).servers[0].Restart()
		w.awaitFilled()
		w.must(w.allHold(0))
	})
}

// After a partition only the server of n2 has some values, and its peers do not even know the items yet.
func TestSimServersAreNotFilledBeforeTheReconciliation(t *testing.T) {
	s := trio()
	s.durable = true
	everyLevel(t, gossipLevels, s, func(w *world) {
		w.partition(w.n(2))
		time.Sleep(6 * time.Second) // until the connections have broken
		kept := w.fill(w.n(2), "apart", 20, "v")
		w.pour(w.n(2), slices.Repeat([]string{"large"}, 300), strings.Repeat("v", 100_000), 1, time.Millisecond)
		w.heal()
		w.awaitReplication()
		w.awaitFilled()
		w.n(2).servers[0].Restart()
		time.Sleep(settling)
		w.must(w.have(kept, "v"))
	})
}
