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

// At causal and eventual, tombstone collection waits for a controller that has stopped with its data-dir.

// whileStopped runs a test after n3 has stopped, with one shard and with several. The peers have received the
// announcement of n3, or must learn of the stop from each other.
func whileStopped(t *testing.T, s shape, test func(w *world)) {
	inParallel(t)
	s.controllers, s.durable = 3, true
	stops := map[string]func(w *world){
		"announced": func(w *world) { w.must(w.stop(w.n(3))) },
		"one peer restarts": func(w *world) {
			w.must(w.stop(w.n(3)))
			w.restartInTurn(w.n(1))
		},
		"both peers restart": func(w *world) {
			w.must(w.stop(w.n(3)))
			w.restartInTurn(w.n(1), w.n(2))
		},
		"one peer is cut off": func(w *world) {
			w.partition(w.n(1))
			time.Sleep(settling)
			w.must(w.stop(w.n(3)))
			w.heal()
			time.Sleep(settling)
		},
	}
	for name, stop := range stops {
		for _, shards := range []int{0, 2} {
			s := s
			s.shards = shards
			t.Run(fmt.Sprint(name, ", shards ", max(s.shards, 1)), func(t *testing.T) {
				everyLevel(t, gossipLevels, s, func(w *world) {
					w.bury(w.n(3), "early", 20)
					w.awaitCollected()
					stop(w)
					test(w)
				})
			})
		}
	}
}

func (w *world) restartInTurn(machines ...*machine) {
	for _, m := range machines {
		time.Sleep(2 * time.Second)
		w.restart(m)
		w.await("they are ready", w.allReady)
	}
}

// startBehindCut requires that n3, which has stopped, loses no write that it takes out of the reach of its peers.
func startBehindCut(w *world) {
	doomed := keys("early", 20)
	w.partition(w.n(3))
	w.start(w.n(3))
	w.await("all are ready", w.allReady)
	kept := w.fill(w.n(3), "kept", 50, "v")
	w.doAll(w.n(3), history.Set, doomed, "v")
	time.Sleep(time.Second)
	w.doAll(w.n(1), history.Delete, doomed, "")
	time.Sleep(25 * time.Second)
	w.heal()
	w.awaitHealthy()
	w.awaitCollected()
	w.must(errors.Join(w.have(kept, "v"), w.have(doomed, "")))
}

func TestSimStoppedMemberKeepsItsWrites(t *testing.T) { whileStopped(t, shape{}, startBehindCut) }

// The barrier of a stronger read does not ask n3, so only the version that the read names shows that n1 lacks a write.
func TestSimReadAfterAWriteOfAStoppedMember(t *testing.T) {
	const tokenOfMemcached = 4711 // no replica has reached it, but it is older than the stop
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true}, func(w *world) {
		set := func(key string) uint64 {
			return w.do(w.n(3), history.Op{Kind: history.Set, Key: key, Value: "v"}).Version
		}
		readAfter := func(key string, version uint64, want string) {
			got := w.do(w.n(1), history.Op{Kind: history.Get, Key: key, Read: history.ReadOptions{After: version}})
			if !strings.Contains(got.String(), want) {
				w.must(fmt.Errorf("get %s after %d: %v, want %v", key, version, got, want))
			}
		}
		set("changed")
		deleted := set("deleted")
		w.do(w.n(3), history.Op{Kind: history.Delete, Key: "deleted"})
		w.must(w.stop(w.n(3)))
		w.partition(w.n(3))
		w.start(w.n(3))
		w.await("all are ready", w.allReady)
		changed, added := set("changed"), set("added")
		readAfter("deleted", deleted, "MISS")
		readAfter("absent", tokenOfMemcached, "MISS")
		readAfter("changed", changed, "too few replicas respond")
		readAfter("added", added, "too few replicas respond")
		w.heal()
		w.await("the writes have arrived", func() error { return w.have([]string{"added"}, "v") })
		readAfter("changed", changed, "HIT")
		readAfter("added", added, "HIT")
	})
}

// Neither expect nor the file cluster-size counts the stopped member.
func TestSimStoppedMemberBeyondExpect(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 2, durable: true}, func(w *world) {
		w.start(w.addMachine())
		w.awaitHealthy()
		w.must(w.stop(w.n(3)))
		w.restartInTurn(w.n(1), w.n(2))
		startBehindCut(w)
	})
}

func TestSimStoppedMemberIsExpelledByAge(t *testing.T) {
	whileStopped(t, shape{tombstoneMaxAge: time.Minute}, func(w *world) {
		w.bury(w.n(1), "deleted", 20)
		w.awaitCollected()
		if w.journal.count("longer than tombstone-max-age") == 0 {
			w.t.Error("no expulsion is logged")
		}
	})
}

// deleteAbsent leaves n tombstones, 4,000 in a second.
func (w *world) deleteAbsent(m *machine, n int) {
	const size = 2000
	for batch := range n / size {
		var commands strings.Builder
		for _, key := range keys(fmt.Sprint(batch, "-"), size) {
			fmt.Fprintf(&commands, "delete %s\r\n", key)
		}
		w.say(m, commands.String(), strings.Repeat("NOT_FOUND\r\n", size))
		time.Sleep(time.Second / 2)
	}
}

// modestTrio is a cluster for endWait.
var modestTrio = shape{controllers: 3, durable: true, tune: func(c *controller.Config) { c.MemoryLimit = 64 << 20 }}

// endWait makes n1 and n2 collect their tombstones without n3, which has stopped.
func (w *world) endWait() {
	const count = 80_000
	w.deleteAbsent(w.n(1), count)
	w.await("tombstones are collected", func() error {
		if left := w.tombstones(w.n(1)); left > count/2 {
			return fmt.Errorf("%d are left", left)
		}
		return nil
	})
}

// deleteBeyondBuffer deletes more keys than a cache of 8 MiB has a buffer for, and requires that no item pays for that.
func deleteBeyondBuffer(w *world) {
	w.fill(w.n(1), "page", 600, strings.Repeat("p", 10_000)) // the rest is for the reserve, and the index.Slack of the shards
	w.deleteAbsent(w.n(1), 140_000)
	if evictions := w.statsOf(w.n(1), "stats")["evictions"]; evictions != "0" {
		w.t.Errorf("%s items were evicted", evictions)
	}
	if w.journal.count("expelled a stopped controller") == 0 || w.total("attune_gossip_expelled_total", "") > 0 {
		w.t.Error("the end of the wait is not logged, or raises an alarm")
	}
}

func TestSimStoppedMemberCostsNoItems(t *testing.T) {
	inParallel(t)
	for name, c := range map[string]struct {
		shards int
		larger string // the controller with a larger buffer; one of the two coordinates
		then   func(w *world)
	}{
		"the last one runs":       {then: func(w *world) { w.must(w.stop(w.n(2))) }},
		"peers restart":           {then: func(w *world) { w.restartInTurn(w.n(1), w.n(2)) }},
		"peers restart, 2 shards": {shards: 2, then: func(w *world) { w.restartInTurn(w.n(1), w.n(2)) }},
		"n1 is larger":            {larger: "n1", then: func(*world) {}},
		"n2 is larger":            {larger: "n2", then: func(*world) {}},
	} {
		tune := func(config *controller.Config) {
			config.MemoryLimit = 8 << 20
			if config.Name == c.larger {
				config.MemoryLimit = 1 << 30
			}
		}
		t.Run(name, func(t *testing.T) {
			simulate(t, shape{level: eventual, controllers: 3, shards: c.shards, durable: true, tune: tune}, func(w *world) {
				w.must(w.stop(w.n(3)))
				c.then(w)
				deleteBeyondBuffer(w)
			})
		})
	}
}

func TestSimStoppedMemberIsNotAwaitedForEver(t *testing.T) {
	inParallel(t)
	for name, end := range map[string]func(w *world){
		"replaced": func(w *world) {
			w.wipe(w.n(3))
			w.start(w.n(3))
			w.awaitHealthy()
		},
		"returns and leaves": func(w *world) {
			w.start(w.n(3))
			w.awaitHealthy()
			w.leave(w.n(3))
		},
	} {
		for _, shards := range []int{0, 4} {
			t.Run(fmt.Sprint(name, ", shards ", max(shards, 1)), func(t *testing.T) {
				simulate(t, shape{level: eventual, controllers: 4, shards: shards, durable: true}, func(w *world) {
					w.must(w.stop(w.n(3)))
					w.restartInTurn(w.n(1))
					end(w)
					w.bury(w.n(1), "deleted", 20)
					w.awaitCollected()
				})
			})
		}
	}
}
