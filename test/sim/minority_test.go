package sim

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// At causal and eventual, a minority never decides what a majority forgets.

// collecting is long enough for an agreement on tombstones, even if these are few.
const collecting = 80 * time.Second

// bury leaves n tombstones at a controller.
func (w *world) bury(m *machine, prefix string, n int) {
	w.t.Helper()
	var commands strings.Builder
	for _, key := range keys(prefix, n) {
		fmt.Fprintf(&commands, "set %s 0 0 1\r\nv\r\ndelete %[1]s\r\n", key)
	}
	w.say(m, commands.String(), strings.Repeat("STORED\r\nDELETED\r\n", n))
}

func (w *world) tombstones(m *machine) int { return w.metric(m, "attune_gossip_tombstones", "") }

// awaitCollected waits until no running controller has tombstones.
func (w *world) awaitCollected() {
	w.t.Helper()
	w.await("the tombstones are collected", func() error {
		for _, m := range w.running() {
			if n := w.tombstones(m); n > 0 {
				return fmt.Errorf("%v has %d: %s", m, n, w.stats(m)["collection_waits"])
			}
		}
		return nil
	})
}

// keptAfterReunion requires that all controllers have the keys once they have agreed on a horizon.
func (w *world) keptAfterReunion(keys []string) {
	w.t.Helper()
	w.awaitHealthy()
	w.awaitCollected()
	time.Sleep(settling)
	w.must(w.have(keys, "v"))
}

// Some controllers miss writes, and then start before those that have them.
func TestSimFirstToStartDropsNothing(t *testing.T) {
	for name, c := range map[string]struct {
		shape
		added, early int
	}{
		"one of three":        {shape{controllers: 3}, 0, 1},
		"two of three":        {shape{controllers: 3}, 0, 2},
		"one of two":          {shape{controllers: 2}, 0, 1},
		"grown beyond expect": {shape{controllers: 1}, 2, 1},
		"shards":              {shape{controllers: 3, shards: 4}, 0, 1},
	} {
		c.durable = true
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, c.shape, func(w *world) {
				for range c.added {
					w.start(w.addMachine())
				}
				w.awaitHealthy()
				early, late := w.machines[:c.early], w.machines[c.early:]
				w.bury(w.n(1), "deleted", 20)
				w.must(w.stop(early...))
				time.Sleep(time.Second)
				kept := w.fill(late[0], "kept", 200, "v")
				w.must(w.stop(late...))
				w.start(early...)
				time.Sleep(collecting)
				w.start(late...)
				w.keptAfterReunion(kept)
			})
		})
	}
}

// A controller restarts while it is cut off, and so has never seen the peers that go on writing.
func TestSimRestartWhileCutOffDropsNothing(t *testing.T) {
	for name, shards := range map[string]int{"one shard": 0, "shards": 4} {
		t.Run(name, func(t *testing.T) {
			bothStorages(t, gossipLevels, shape{controllers: 3, shards: shards}, func(w *world) {
				w.bury(w.n(1), "deleted", 20)
				w.partition(w.n(1))
				time.Sleep(settling)
				kept := w.fill(w.n(2), "kept", 200, "v")
				w.bury(w.n(1), "later", 20)
				w.kill(w.n(1))
				w.start(w.n(1))
				time.Sleep(collecting)
				w.heal()
				w.keptAfterReunion(kept)
			})
		})
	}
}

// The tombstones of a controller that is cut off overflow. It frees their memory, and expels no peer for that.
func TestSimOverflowWhileCutOffDropsNothing(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 8 << 20 }
	for name, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(name, func(t *testing.T) {
			bothStorages(t, gossipLevels, shape{controllers: 3, shards: shards, tune: small}, func(w *world) {
				w.partition(w.n(1))
				time.Sleep(settling)
				kept := w.fill(w.n(2), "kept", 200, "v")
				buried := 0
				for slowed := false; !slowed; buried += 500 {
					time.Sleep(10 * time.Millisecond)
					if buried%50_000 == 0 && w.tombstones(w.n(1)) < buried {
						w.t.Fatalf("some of %d tombstones were dropped before they overflowed", buried)
					}
					began := time.Now()
					w.bury(w.n(1), fmt.Sprint("{tag}", buried, "-"), 500) // the tag puts all into one shard
					slowed = time.Since(began) >= 50*time.Millisecond
				}
				time.Sleep(100 * time.Second)
				if left := w.tombstones(w.n(1)); left > buried/2 {
					w.t.Errorf("%d of %d tombstones are left", left, buried)
				}
				kept = append(kept, w.fill(w.n(1), "apart", 20, "v")...)
				w.heal()
				w.keptAfterReunion(kept)
			})
		})
	}
}

// shed makes a controller that is cut off drop its tombstones. The keys that cause this expire, so they add no deletes. Their
// tag puts them into the shard of other keys with that tag.
func (w *world) shed(m *machine) {
	w.t.Helper()
	const batch = 1000
	time.Sleep(leastAbsence)
	for n := 0; w.journal.count("too many tombstones and no majority") == 0; n++ {
		if n == 1000 {
			w.t.Fatalf("the tombstones of %v do not overflow", m)
		}
		var commands strings.Builder
		for _, key := range keys(fmt.Sprint("{tag}", n, "-"), batch) {
			fmt.Fprintf(&commands, "set %s 0 1 0\r\n\r\n", key)
		}
		w.say(m, commands.String(), strings.Repeat("STORED\r\n", batch))
		time.Sleep(300 * time.Millisecond)
	}
	time.Sleep(10 * time.Second) // for the pass over the index
}

// Sessions stay in use at n1. Meanwhile n3, which is cut off, deletes some, lets others expire, and then sheds all tombstones.
func TestSimSheddingUndoesNoLogout(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 8 << 20 }
	bothLayouts(t, shape{controllers: 3, tune: small}, func(w *world) {
		ended, kept := w.fill(w.n(1), "{tag}ended", 30, "v"), w.fill(w.n(1), "{tag}kept", 30, "v")
		w.bury(w.n(1), "{tag}early", 20)
		w.awaitCollected()
		w.partition(w.n(3))
		time.Sleep(5 * time.Second)
		w.sayEach(w.n(3), ended, "delete KEY\r\n", "DELETED\r\n")
		w.sayEach(w.n(3), kept, "touch KEY 1\r\n", "TOUCHED\r\n")
		w.sayEach(w.n(1), append(ended, kept...), "touch KEY 9000\r\n", "TOUCHED\r\n")
		w.shed(w.n(3))
		w.heal()
		w.awaitReplication()
		w.keptAfterReunion(kept)
		w.must(w.have(ended, ""))
	})
}

// The restart takes the filter of shed deletes with it.
func TestSimRestartAfterSheddingUndoesNoLogout(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit, c.Hooks.LogSegment = 8<<20, 128<<10 }
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true, tune: small}, func(w *world) {
		ended := w.fill(w.n(1), "ended", 30, "v")
		w.bury(w.n(1), "early", 20)
		w.awaitCollected()
		w.partition(w.n(3))
		time.Sleep(5 * time.Second)
		w.sayEach(w.n(3), ended, "delete KEY\r\n", "DELETED\r\n")
		w.sayEach(w.n(1), ended, "touch KEY 9000\r\n", "TOUCHED\r\n")
		w.shed(w.n(3))
		w.stream(w.n(3), "checkpoint", 1000, 0)
		w.kill(w.n(3))
		w.start(w.n(3))
		w.await("all are ready", w.allReady)
		w.heal()
		w.awaitReplication()
		w.awaitValues(ended, "")
	})
}

// Controllers that have left do not count, also after a restart with a lower expect.
func TestSimShrunkClusterCollects(t *testing.T) {
	bothStorages(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		for _, leaver := range w.except(w.n(1)) {
			if w.durable {
				w.leave(leaver)
			} else {
				w.must(w.stop(leaver))
			}
			w.bury(w.n(1), leaver.name, 20)
			w.awaitCollected()
		}
		if w.durable { // the operator forgets expect at first
			w.restart(w.n(1))
			w.await("it is ready", w.allReady)
		}
		w.controllers = 1
		w.restart(w.n(1))
		w.await("it is ready", w.allReady)
		w.bury(w.n(1), "alone", 20)
		w.awaitCollected()
	})
}

// After a restart, half of the members or more wait no longer for one that they have not seen than for any absent one.
func TestSimUnseenMemberIsExpelled(t *testing.T) {
	for _, size := range []int{2, 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: size, durable: true, tombstoneMaxAge: time.Minute}, func(w *world) {
				doomed, kept := w.fill(w.n(1), "doomed", 20, "v"), w.fill(w.n(1), "kept", 20, "v")
				w.kill(w.machines...)
				w.start(w.except(w.n(size))...)
				w.await("they are ready", w.allReady)
				w.doAll(w.n(1), history.Delete, doomed, "")
				w.awaitCollected()
				w.start(w.n(size))
				w.awaitHealthy()
				w.must(errors.Join(w.have(doomed, ""), w.have(kept, "v")))
			})
		})
	}
}

// A controller that has restarted within a cut knows no peers. It must not divide the cluster without them.
func TestSimMinorityDoesNotReshard(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3, shards: 1, durable: true}, func(w *world) {
		w.partition(w.n(3))
		w.kill(w.n(3))
		w.start(w.n(3))
		kept := w.fill(w.n(1), "kept", 20, "v")
		w.await("all are ready", w.allReady)
		if err := w.reshard(w.n(3), 2, 2); err == nil || !strings.Contains(err.Error(), "only 1 of 3") {
			w.t.Fatalf("got %v", err)
		}
		w.heal()
		w.keptAfterReunion(kept)
		w.must(w.reshard(w.n(3), 2, 2))
		w.awaitShards()
		w.must(w.have(kept, "v"))
	})
}

// The only replica of a shard is absent for longer than tombstone-max-age, and another one serves without its items.
func TestSimOnlyCopyOutlastsTombstones(t *testing.T) {
	s := shape{controllers: 3, shards: 3, replicas: 1, replaceAfter: shortReplace, tombstoneMaxAge: time.Minute}
	outlast := func(w *world, before func()) {
		kept, doomed := w.fill(w.n(1), "kept", w.forEveryShard(), "v"), w.fill(w.n(1), "doomed", w.forEveryShard(), "v")
		before()
		w.loseOnlyCopy(w.n(3))
		w.doAll(w.n(1), history.Delete, doomed, "")
		time.Sleep(collecting)
		w.heal()
		w.keptAfterReunion(kept)
		w.must(w.have(doomed, ""))
	}
	t.Run("begun anew", func(t *testing.T) {
		bothStorages(t, gossipLevels, s, func(w *world) {
			outlast(w, func() { // the old replica gets a horizon of its own
				w.bury(w.n(1), "early", w.forEveryShard())
				w.awaitCollected()
			})
		})
	})
	t.Run("in a copy", func(t *testing.T) {
		s := s
		s.durable = true
		everyLevel(t, gossipLevels, s, func(w *world) {
			outlast(w, func() {
				w.must(w.setReplicas(w.n(1), 2))
				for w.journal.count("copying a shard") == 0 {
					time.Sleep(time.Millisecond)
				}
			})
			if w.journal.count("continuing with local data") == 0 {
				w.t.Error("no copy was interrupted")
			}
		})
	})
}

// Tombstones stay within their memory even at the cost of an only copy, and no deleted item returns.
func TestSimOnlyCopyYieldsToTooManyTombstones(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 8 << 20 }
	simulate(t, shape{level: eventual, controllers: 3, shards: 3, replicas: 1, replaceAfter: shortReplace, tune: small}, func(w *world) {
		doomed := w.fill(w.n(1), "doomed", w.forEveryShard(), "v")
		w.loseOnlyCopy(w.n(3))
		w.doAll(w.n(1), history.Delete, doomed, "")
		time.Sleep(30 * time.Second)
		for batch := 0; w.journal.count("its absence has left too many tombstones") == 0; batch++ {
			if batch == 1000 {
				w.t.Fatal("n3 is not expelled")
			}
			w.bury(w.n(1), fmt.Sprint(batch, "-"), 500)
			time.Sleep(10 * time.Millisecond)
		}
		w.heal()
		w.awaitHealthy()
		w.must(w.have(doomed, ""))
	})
}

// loseOnlyCopy cuts a controller off, and waits until its peers serve all shards without it.
func (w *world) loseOnlyCopy(m *machine) {
	w.partition(m)
	w.await("all shards are served", func() error {
		all := keys("probe", w.forEveryShard())
		if stored := having(history.Stored, w.doAll(w.bystander(m), history.Set, all, "v")); len(stored) < len(all) {
			return fmt.Errorf("%d of %d items are stored", len(stored), len(all))
		}
		return nil
	})
}
