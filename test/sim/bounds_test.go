package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// Package faults and the examples have these cases with real processes, and check that they are safe. How long they may
// hold clients up is checked here.

func TestSimLeaderPausedOrKilled(t *testing.T) {
	for name, c := range map[string]struct {
		fault func(*world, *machine)
		size  int
		pause time.Duration
	}{
		"paused":                    {(*world).freeze, 0, briskly},
		"killed under large values": {func(w *world, m *machine) { w.kill(m) }, 1e6, 200 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, orderedLevels, shape{controllers: 3}, func(w *world) {
				old := w.leader(w.machines...)
				l := (&load{w: w, size: c.size}).start(w.except(old), c.pause, []history.Workload{history.Registers})
				time.Sleep(time.Second)
				c.fault(w, old)
				w.fill(w.leader(w.except(old)...), "first", 10, "v")
				w.heal()
				time.Sleep(time.Second)
				for _, m := range w.running() {
					w.fill(m, "healed", 10, "v")
				}
				w.noGap(l.finish(), electionOutage)
			})
		})
	}
}

func TestSimReshardingOverBackendsHoldsClientsBriefly(t *testing.T) {
	onDisk := func(c *controller.Config) { c.Backend = "pebble://" + c.DataDir + "/pebble" }
	for name, s := range map[string]shape{"servers": {serversEach: 1}, "pebble": {durable: true, tune: onDisk}} {
		s.controllers, s.shards = 3, 1
		t.Run(name, func(t *testing.T) {
			everyLevel(t, outerLevels, s, func(w *world) {
				l := w.startLoad(w.machines, briskly, history.Mixed, history.UniqueSets)
				time.Sleep(time.Second)
				w.must(w.reshard(w.n(2), 4, 2))
				w.awaitShards()
				time.Sleep(time.Second)
				h := l.finish()
				w.noFailures(h)
				w.noGap(h, time.Second)
			})
		})
	}
}

func TestSimLongPartitionHoldsNoSetUp(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		l := w.startLoad(w.machines, 2*briskly, history.UniqueSets)
		w.partition(w.n(1))
		time.Sleep(45 * time.Second)
		w.settle(l)
	})
}

func TestSimFailedServerCausesNoMiss(t *testing.T) {
	for name, fault := range map[string]func(*simcache.Server){
		"killed":  (*simcache.Server).Kill,
		"flushed": (*simcache.Server).Flush,
		"hung":    func(s *simcache.Server) { s.SetLag(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			everyLevel(t, gossipLevels, trio(), func(w *world) {
				kept := w.fill(w.n(1), "kept", 100, "v")
				fault(w.n(2).servers[0])
				for range 5 {
					w.must(w.have(kept, "v"))
					time.Sleep(time.Second)
				}
			})
		})
	}
}

// Each lock has one holder, one cas of a version wins, and no increment is lost.
func TestSimOwnersAreExactWithoutFaults(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		counter := w.fill(w.n(1), "counter", 1, "0")[0]
		l := w.startLoad(w.machines, 2*time.Millisecond, history.CASRegisters, history.Increments(counter))
		l.stableOwners = true
		locks := keys("lock", 10)
		for _, m := range slices.Repeat(w.machines, 5) {
			if twice := w.grantedTwice(locks, w.machines...); len(twice) > 0 {
				w.t.Errorf("granted twice: %v", twice)
			}
			time.Sleep(briskly)
			for _, lock := range locks {
				w.say(m, fmt.Sprintf("delete %s\r\n", lock), "DELETED\r\n")
			}
			time.Sleep(briskly)
		}
		w.noFailures(l.finish())
	})
}
