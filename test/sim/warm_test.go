package sim

import (
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/simcache"
)

// warming runs a test at every level, with one shard and several, on a cluster that has taken over from its warm-from.
func warming(t *testing.T, test func(w *world, old *simcache.Server)) {
	inParallel(t)
	tune := func(c *controller.Config) { c.WarmFrom = "memcached://127.9.2.1:11211?hash=modula" }
	for name, s := range map[string]shape{"one shard": {controllers: 3, tune: tune}, "shards": {controllers: 4, shards: 4, tune: tune}} {
		for _, level := range allLevels {
			t.Run(name+", "+level.String(), func(t *testing.T) {
				s := s
				s.level, s.seed = level, setting(t, "ATTUNE_SIM_FIRST", 0)
				simulateStart(t, s, func(w *world) {
					old := w.newServer(simcache.Options{})
					w.start(w.machines...)
					w.awaitHealthy()
					w.takeOver(w.n(1), clientPort)
					w.net.SetQuality(5*time.Millisecond, 0)
					test(w, old)
				})
			})
		}
	}
}

// raceForOldItem has two clients of each controller send a command at about the same time. One of the two reads the key first.
func (w *world) raceForOldItem(op history.Op) []history.Outcome {
	outcomes := make([]history.Outcome, 2*len(w.machines))
	var clients sync.WaitGroup
	for i := range outcomes {
		m, delay := w.machines[i/2], w.between(0, 3*time.Millisecond)
		clients.Go(func() {
			time.Sleep(delay)
			if i%2 == 0 {
				w.do(m, history.Op{Kind: history.Get, Key: op.Key})
			}
			outcomes[i] = w.do(m, op)
		})
	}
	clients.Wait()
	return outcomes
}

func TestSimOldCountersAndLocksAreExact(t *testing.T) {
	warming(t, func(w *world, old *simcache.Server) {
		for _, key := range keys("counter", 40) {
			old.Set(key, "100")
			outcomes := w.raceForOldItem(history.Op{Kind: history.Incr, Key: key, Delta: 1})
			for want := range uint64(len(outcomes)) {
				if !slices.ContainsFunc(outcomes, func(o history.Outcome) bool { return o.Number == 101+want }) {
					w.t.Fatalf("%s: %v", key, outcomes)
				}
			}
			time.Sleep(50 * time.Millisecond)
			last := w.do(w.n(1), history.Op{Kind: history.Incr, Key: key, Delta: 1})
			if last.Number != uint64(101+len(outcomes)) || old.Value(key) != nil {
				w.t.Fatalf("%s: %v after %v, and the old server has %q", key, last, outcomes, old.Value(key))
			}
		}
		for _, key := range keys("lock", 20) {
			old.Set(key, "held")
			outcomes := w.raceForOldItem(history.Op{Kind: history.Add, Key: key, Value: "taken"})
			if slices.ContainsFunc(outcomes, func(o history.Outcome) bool { return o.Status != history.NotStored }) {
				w.t.Fatalf("%s: %v", key, outcomes)
			}
		}
	})
}

// A command that cannot take an item over must leave it in the old fleet.
func TestSimOldCounterOutlastsAFailedCommand(t *testing.T) {
	warming(t, func(w *world, old *simcache.Server) {
		counters := keys("counter", 12)
		var clients sync.WaitGroup
		w.partition(w.n(3))
		for _, key := range counters {
			old.Set(key, "100")
			clients.Go(func() { w.do(w.n(3), history.Op{Kind: history.Incr, Key: key}) })
		}
		clients.Wait()
		w.heal()
		w.awaitHealthy()
		w.awaitValues(counters, "100")
	})
}
