package sim

import (
	"cmp"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// joinAsPebble starts a further controller over Pebble in a cluster over cache servers.
func (w *world) joinAsPebble(repairRate int64) *machine {
	m := w.addMachine()
	m.servers = nil
	w.tune = func(c *controller.Config) {
		c.DataDir = cmp.Or(c.DataDir, filepath.Join(w.dir, m.name)) // also if the others have none
		usePebble(c)
		c.HotCache, c.RepairRate = 0, repairRate
	}
	w.start(m)
	return m
}

// hasOwnValues requires that m serves items after all cache servers have died.
func (w *world) hasOwnValues(m *machine, items []string) {
	w.t.Helper()
	for _, server := range w.allServers {
		server.Kill()
	}
	if hits := having(history.Hit, w.doAll(m, history.Get, items, "")); len(hits) != len(items) {
		w.t.Errorf("%v has %d of %d values", m, len(hits), len(items))
	}
}

// The source of a new member sends only the values that it has. The member must get the others before it counts as filled.
func TestSimNewMemberGetsTheValuesThatItsSourceLacks(t *testing.T) {
	value := strings.Repeat("v", 1000)
	test := func(interrupt func(w *world, m *machine)) func(w *world) {
		return func(w *world) {
			items := w.fill(w.n(1), "item", 300, value)
			time.Sleep(time.Second)
			w.mostNeeded().servers[0].Flush()
			joined := w.joinAsPebble(32 << 10)
			w.await("the new member is ready", func() error { return w.ready(joined) })
			interrupt(w, joined)
			w.await("the new member is filled", func() error { return w.filled(joined) })
			w.hasOwnValues(joined, items)
		}
	}
	s := coldTrio
	s.durable = true
	s.tune = func(c *controller.Config) { c.HotCache, c.RepairRate = 0, 4<<10 } // the leader's backfill takes a minute
	t.Run("undisturbed", func(t *testing.T) {
		everyLevel(t, orderedLevels, s, test(func(*world, *machine) {}))
	})
	t.Run("restarted", func(t *testing.T) {
		everyLevel(t, outerLevels, s, test(func(w *world, m *machine) {
			time.Sleep(time.Second)
			w.restart(m)
		}))
	})
	t.Run("killed", func(t *testing.T) {
		everyLevel(t, orderedLevels[1:], s, test(func(w *world, m *machine) {
			time.Sleep(time.Second)
			w.kill(m)
			w.start(m)
		}))
	})
	t.Run("the other servers fail for a while", func(t *testing.T) {
		everyLevel(t, orderedLevels[:1], s, func(w *world) {
			others := w.except(w.mostNeeded())
			failKeys := func(text string) {
				for _, m := range others {
					m.servers[0].FailKeys(text)
				}
			}
			items := w.fill(w.n(1), "item", 300, value)
			time.Sleep(time.Second)
			failKeys("item")
			w.mostNeeded().servers[0].Flush()
			joined := w.joinAsPebble(0)
			time.Sleep(30 * time.Second)
			failKeys("")
			w.await("the new member is filled", func() error { return w.filled(joined) })
			w.hasOwnValues(joined, items)
		})
	})
	t.Run("shards", func(t *testing.T) {
		sharded := s
		sharded.shards, sharded.replicas = 2, 4
		everyLevel(t, outerLevels, sharded, func(w *world) {
			items := w.fill(w.n(1), "item", 300, value)
			time.Sleep(time.Second)
			for _, m := range w.machines[:2] {
				m.servers[0].Flush()
			}
			joined := w.joinAsPebble(0)
			w.awaitHealthy()
			w.await("the new member is filled", func() error { return w.filled(joined) })
			w.hasOwnValues(joined, items)
		})
	})
}

// joinAfterFlush fills a cluster, flushes the server of its leader, and adds a member over Pebble, which lacks the values.
func (w *world) joinAfterFlush() (joined *machine, items []string) {
	items = w.fill(w.n(1), "item", 300, strings.Repeat("v", 1000))
	time.Sleep(time.Second)
	w.mostNeeded().servers[0].Flush()
	joined = w.joinAsPebble(128 << 10) // so that a handover fits into the time of a stop
	w.await("the new member is ready", func() error { return w.ready(joined) })
	return joined, items
}

// slowTrio is a cluster whose backfills take a minute.
func slowTrio(durable bool) shape {
	s := coldTrio
	s.durable = durable
	s.tune = func(c *controller.Config) { c.HotCache, c.RepairRate = 0, 4<<10 }
	return s
}

func TestSimFilledMemberHasItsValuesOnDisk(t *testing.T) {
	everyLevel(t, orderedLevels[:1], slowTrio(true), func(w *world) {
		joined, items := w.joinAfterFlush()
		w.await("the new member is filled", func() error { return w.filled(joined) })
		for _, server := range w.allServers {
			server.Kill()
		}
		w.kill(joined)
		w.start(joined)
		w.await("the new member is ready", func() error { return w.ready(joined) })
		w.hasOwnValues(joined, items)
	})
}

func TestSimMembersThatLeavePassTheirValuesOn(t *testing.T) {
	test := func(remove func(*world, *machine)) func(*world) {
		return func(w *world) {
			joined, items := w.joinAfterFlush()
			leader := w.mostNeeded()
			for _, m := range append(w.except(joined, leader), leader) {
				remove(w, m)
			}
			w.await("the new member is ready", func() error { return w.ready(joined) })
			w.hasOwnValues(joined, items)
		}
	}
	t.Run("leave", func(t *testing.T) {
		everyLevel(t, orderedLevels, slowTrio(true), test((*world).leave))
	})
	t.Run("stop without data-dir", func(t *testing.T) {
		everyLevel(t, orderedLevels[:1], slowTrio(false), test(func(w *world, m *machine) { w.must(w.stop(m)) }))
	})
}

// A stop is not held up for long by peers that cannot take the values, and not at all if another peer has them.
func TestSimStopEndsThoughPeersCannotTakeTheValues(t *testing.T) {
	everyLevel(t, orderedLevels[:1], slowTrio(false), func(w *world) {
		w.fill(w.n(1), "item", 100, "v")
		time.Sleep(time.Second)
		w.n(3).servers[0].Kill()
		stopsWithin := func(m *machine, most time.Duration) {
			began := time.Now()
			w.must(w.stop(m))
			if took := time.Since(began); took > most {
				w.t.Errorf("%v has stopped after %v", m, took)
			}
		}
		stopsWithin(w.n(1), 2*time.Second)
		stopsWithin(w.n(2), 7*time.Second)
	})
}

// docker stop kills a controller after 10 s. If that one still waited for the refill, its peer would lose the quorum.
func TestSimStopDoesNotWaitForALongRefill(t *testing.T) {
	s := coldTrio
	s.tune = func(c *controller.Config) { c.HotCache, c.RepairRate = 0, 64<<10 } // steady progress, for half a minute
	for name, c := range map[string]struct{ leaves, drains bool }{
		"stop":                {false, false},
		"leave":               {true, false},
		"leave in long drain": {true, true},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				w.fill(w.n(1), "item", 2000, strings.Repeat("v", 1000))
				w.must(w.stop(w.n(3)))
				w.n(1).servers[0].Flush()
				time.Sleep(5 * time.Second)
				if c.drains {
					w.sendOnly(w.pipeline(w.n(2)), "set half 0 0 2\r\nx") // so the drain takes its 10 s
				}
				if c.leaves {
					w.must(w.askToLeave(w.n(2)))
					time.Sleep(6 * time.Second)
				}
				began := time.Now()
				err := w.stop(w.n(2))
				warned := w.journal.count("stopping before a peer has confirmed") == 1
				if took := time.Since(began); took < 5*time.Second || took > 8*time.Second || c.leaves != (err != nil) || c.leaves == warned {
					w.t.Errorf("the stop has taken %v and returned %v; a warning is logged: %v", took, err, warned)
				}
				w.fill(w.n(1), "later", 1, "v")
			})
		})
	}
}

func TestSimPairCannotLeaveAtOnce(t *testing.T) {
	everyLevel(t, orderedLevels[:1], shape{controllers: 2, durable: true}, func(w *world) {
		results := make(chan error)
		for _, m := range w.machines {
			go func() { results <- w.askToLeave(m) }()
		}
		if first, second := <-results, <-results; first == nil && second == nil {
			w.t.Error("both controllers may leave")
		}
	})
}

// n1 still votes during its handover, but the cluster cannot count on it.
func TestSimLeaveCountsNoVoterThatIsLeaving(t *testing.T) {
	for _, c := range []struct {
		name              string
		controllers, dead int
		refusal           string // of n2's leave; empty if it may leave
	}{
		{"pair", 2, 0, "all other voters are leaving"},
		{"three", 3, 0, ""},
		{"four with one dead", 4, 1, "would be no quorum"},
		{"five with one dead", 5, 1, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := slowTrio(true)
			s.controllers = c.controllers
			everyLevel(t, orderedLevels[:1], s, func(w *world) {
				w.fill(w.n(1), "item", 150, strings.Repeat("v", 1000))
				time.Sleep(time.Second)
				w.kill(w.machines[c.controllers-c.dead:]...)
				time.Sleep(15 * time.Second)
				for _, m := range w.except(w.n(1)) {
					m.servers[0].Flush()
				}
				time.Sleep(5 * time.Second)
				leaving := []*machine{w.n(1)}
				w.must(w.askToLeave(w.n(1)))
				time.Sleep(10 * time.Second)
				if exited, _ := w.n(1).exited(); exited {
					w.t.Fatal("the handover of n1 has ended too soon for this test")
				}

				err := w.askToLeave(w.n(2))
				if c.refusal == "" {
					w.must(err)
					leaving = append(leaving, w.n(2))
				} else if err == nil || !strings.Contains(err.Error(), c.refusal) {
					w.t.Fatalf("the second leave returned %v, want %q", err, c.refusal)
				}
				w.must(w.awaitExit(leaving...))
				w.await("a write succeeds", func() error { return w.put(w.running()[0], "later", "v") })
			})
		})
	}
}
