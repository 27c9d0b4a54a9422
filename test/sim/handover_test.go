package sim

import (
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// At causal and eventual, a copy goes only when others have its values.

// everyBackend runs a test at causal and eventual over each kind of backend. The memory limit is small, and with it
// the log for peers. A backfill takes seconds.
func everyBackend(t *testing.T, s shape, test func(w *world)) {
	small := func(c *controller.Config) { c.MemoryLimit, c.HotCache, c.RepairRate = 32<<20, 0, 4<<20 }
	s.tune = small
	overServers, overPebble := s, s
	overServers.serversEach, overServers.server.Memory = 1, 64<<20
	overPebble.durable = true
	overPebble.tune = func(c *controller.Config) {
		small(c)
		c.Backend = "pebble://" + c.DataDir + "/pebble"
	}
	t.Run("embedded", func(t *testing.T) { everyLevel(t, gossipLevels, s, test) })
	t.Run("memcached", func(t *testing.T) { everyLevel(t, gossipLevels, overServers, test) })
	t.Run("pebble", func(t *testing.T) { everyLevel(t, gossipLevels, overPebble, test) })
}

var apartValue = strings.Repeat("a", 30_000)

// writeApart cuts a controller off, and gives it more writes than its log for peers holds.
func (w *world) writeApart(m *machine) []string {
	w.t.Helper()
	w.partition(m)
	time.Sleep(settling)
	all := keys("apart", 400)
	if stored := w.pour(m, all, apartValue, 10, 10*time.Millisecond); stored != len(all) {
		w.t.Fatalf("%v has stored %d of %d items", m, stored, len(all))
	}
	return all
}

// awaitIndexed returns as soon as n1 has at least n items in its index.
func (w *world) awaitIndexed(n int) {
	w.t.Helper()
	for end := time.Now().Add(patience); w.figure(w.n(1), "curr_items") < n; time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			w.t.Fatal("n1 does not reconcile")
		}
	}
}

// The replicas of a controller are given up while it is cut off and takes writes.
func TestSimReplacedReplicaPassesItsValues(t *testing.T) {
	everyBackend(t, shape{controllers: 3, shards: 2, replaceAfter: 4 * time.Second}, func(w *world) {
		written := w.writeApart(w.n(3))
		w.must(w.setReplicas(w.n(1), 2))
		time.Sleep(settling)
		w.heal()
		w.awaitHealthy()
		w.must(w.have(written, apartValue))
	})
}

// A controller goes as soon as a peer has the entries of the values that only it has.
func TestSimLeaverPassesItsValues(t *testing.T) {
	for name, goes := range map[string]func(w *world){
		"leave":   func(w *world) { w.leave(w.n(3)) },
		"SIGTERM": func(w *world) { w.must(w.stop(w.n(3))) },
		"killed when filled": func(w *world) {
			w.awaitFilled()
			w.kill(w.n(3))
		},
	} {
		t.Run(name, func(t *testing.T) {
			everyBackend(t, shape{controllers: 3}, func(w *world) {
				written := w.writeApart(w.n(3))
				w.heal()
				w.awaitIndexed(len(written) + len(probeKeys))
				goes(w)
				w.awaitValues(written, apartValue)
			})
		})
	}
}

// Values that came without an update, or as updates out of order, must be on disk before their source goes.
func TestSimPassedValuesSurviveARestart(t *testing.T) {
	small := func(c *controller.Config) { c.MemoryLimit = 32 << 20 }
	everyLevel(t, gossipLevels, shape{controllers: 3, durable: true, tune: small}, func(w *world) {
		written := w.writeApart(w.n(3))
		w.heal()
		w.awaitIndexed(len(written) + len(probeKeys))
		w.leave(w.n(3))
		w.kill(w.n(1), w.n(2))
		w.start(w.n(1), w.n(2))
		w.await("they are ready", w.allReady)
		w.awaitValues(written, apartValue)
	})
}

// No peer can take the values, as their servers are down.
func TestSimFailedHandoverIsReported(t *testing.T) {
	everyLevel(t, gossipLevels, trio(), func(w *world) {
		w.n(1).servers[0].Kill()
		w.n(2).servers[0].Kill()
		time.Sleep(settling)
		w.fill(w.n(3), "only", 20, "v")
		if err := w.stop(w.n(3)); err == nil || !strings.Contains(err.Error(), "some may be lost") {
			w.t.Errorf("n3 exits with %v", err)
		}
	})
}

// The peers become unreachable just as a controller leaves permanently.
func TestSimLeaveWithoutASuccessorIsReported(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		w.must(w.askToLeave(w.n(3)))
		w.partition(w.n(3))
		if err := w.stop(w.n(3)); err == nil || !strings.Contains(err.Error(), "some may be lost") {
			w.t.Errorf("n3 exits with %v", err)
		}
	})
}
