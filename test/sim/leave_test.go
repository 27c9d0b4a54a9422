package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/lab/history"
)

// remove is attune leave for a controller that does not run.
func (w *world) remove(at, dead *machine, lost string) error {
	_, err := w.command(at, "/forget", "name", dead.name, "lost", lost)
	return err
}

// removeForGood is remove, with --lost where the level needs it.
func (w *world) removeForGood(at, dead *machine) {
	w.t.Helper()
	err := w.remove(at, dead, "no")
	if w.gossips() {
		w.refuses(err, "add --lost")
		err = w.remove(at, dead, "yes")
	}
	w.must(err)
}

func (w *world) refuses(err error, reason string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) {
		w.t.Fatalf("the result is %v, want a refusal with %q", err, reason)
	}
}

// inLayouts runs a test at all levels in each of some clusters.
func inLayouts(t *testing.T, layouts map[string]shape, test func(w *world)) {
	inParallel(t)
	for name, s := range layouts {
		t.Run(name, func(t *testing.T) { everyLevel(t, allLevels, s, test) })
	}
}

// noticed is the time in which all peers find that a controller has failed.
const noticed = 15 * time.Second

func TestSimDeadControllerIsRemoved(t *testing.T) {
	expect := 3
	tune := func(c *controller.Config) { c.Expect = expect }
	inLayouts(t, map[string]shape{
		"one shard": {controllers: 3, durable: true, tune: tune},
		"keyspace":  {controllers: 3, durable: true, tune: tune, keyspaces: "lock: max-ttl=1h"},
	}, func(w *world) {
		kept := w.fill(w.n(1), "kept", 20, "v")
		time.Sleep(time.Second)
		w.refuses(w.remove(w.n(2), w.n(1), "yes"), "n1 still runs")
		w.kill(w.n(1))
		time.Sleep(noticed)
		w.removeForGood(w.n(2), w.n(1))
		for range 2 { // gossip must not bring it back
			w.refuses(w.remove(w.n(2), w.n(1), "yes"), "has no member n1")
			time.Sleep(time.Minute)
		}
		expect = 2
		w.restartInTurn(w.n(2), w.n(3))
		w.awaitProblems("")
		w.must(w.have(kept, "v"))
		if w.sharded() { // a migration needs all controllers
			w.must(w.setKeyspace(w.n(2), "img:"))
		}
	})
}

// A controller that an operator removes as dead may be serving on the other side of a partition, or may be started again.
func TestSimRemovedControllerReturns(t *testing.T) {
	layouts := map[string]shape{
		"one shard":      {controllers: 3, durable: true},
		"two replicas":   {controllers: 4, durable: true, shards: 4, replicas: 2},
		"three replicas": {controllers: 4, durable: true, shards: 4, replicas: 3},
	}
	for _, fault := range []string{"cut off", "killed"} {
		t.Run(fault, func(t *testing.T) {
			inLayouts(t, layouts, func(w *world) {
				kept, deleted := w.fill(w.n(1), "kept", 40, "v"), w.fill(w.n(1), "deleted", 40, "v")
				time.Sleep(time.Second)
				victim := w.machines[w.rand.IntN(len(w.machines))]
				at := w.except(victim)[0]
				w.partition(victim)
				time.Sleep(w.between(noticed, 2*noticed))
				w.removeForGood(at, victim)
				time.Sleep(w.between(0, 5*time.Second))
				if !w.gossips() {
					if twice := w.grantedTwice(keys("lock", 40), victim, at); len(twice) > 0 {
						w.t.Errorf("granted on both sides: %v", twice)
					}
				}
				gone := having(history.Deleted, w.doAll(at, history.Delete, deleted, ""))
				if len(gone) < len(deleted) {
					w.t.Errorf("%d of %d deletes succeed", len(gone), len(deleted))
				}
				if fault == "killed" {
					w.kill(victim)
				}
				time.Sleep(w.between(0, 3*time.Minute)) // the tombstones may be collected
				w.heal()
				if fault == "killed" {
					w.start(victim)
				}
				w.awaitHealthy()
				time.Sleep(10 * time.Second)
				w.awaitHealthy()
				w.must(w.have(kept, "v"))
				w.must(w.have(gone, ""))
			})
		})
	}
}

func TestSimRemovalNeedsAQuorum(t *testing.T) {
	for name, s := range map[string]shape{
		"one shard": {level: linearizable, controllers: 3, durable: true},
		"shards":    {level: eventual, controllers: 3, durable: true, shards: 2},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, s, func(w *world) {
				w.partition(w.n(1))
				time.Sleep(noticed)
				w.refuses(w.remove(w.n(1), w.n(2), "yes"), "needs a quorum")
			})
		})
	}
}

func TestSimRemovalGivesUpNoShard(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 3, durable: true, shards: 3, replicas: 1}, func(w *world) {
		kept := w.fill(w.n(1), "kept", w.forEveryShard(), "v")
		w.partition(w.n(3))
		time.Sleep(noticed)
		w.refuses(w.remove(w.n(1), w.n(3), "yes"), "is not served without n3")
		w.heal()
		w.awaitValues(kept, "v")

		w.kill(w.n(3))
		time.Sleep(noticed)
		_, err := w.recover(w.n(1))
		w.must(err)
		w.awaitHealthy()
		w.must(w.remove(w.n(1), w.n(3), "no"))
	})
}

// onlyThirdHasValues runs a test with items whose values have reached only the server of n3.
func onlyThirdHasValues(t *testing.T, test func(w *world, only []string)) {
	sharded := trio()
	sharded.shards = 2
	inLayouts(t, map[string]shape{"one shard": trio(), "shards": sharded}, func(w *world) {
		w.n(1).servers[0].Kill()
		w.n(2).servers[0].Kill()
		time.Sleep(settling)
		test(w, w.fill(w.n(3), "only", 20, "v"))
	})
}

func TestSimRemovalKeepsTheOnlyValues(t *testing.T) {
	onlyThirdHasValues(t, func(w *world, _ []string) {
		w.partition(w.n(3))
		time.Sleep(noticed)
		w.refuses(w.remove(w.n(1), w.n(3), "no"), "add --lost")
		w.must(w.remove(w.n(1), w.n(3), "yes"))
	})
}

func TestSimRemovalNoticesServersThatHaveJustRestarted(t *testing.T) {
	everyLevel(t, orderedLevels, trio(), func(w *world) {
		w.fill(w.n(1), "item", 20, "v")
		w.awaitFilled()
		w.kill(w.n(3))
		time.Sleep(noticed)
		w.n(1).servers[0].Restart()
		w.n(2).servers[0].Restart()
		w.refuses(w.remove(w.n(1), w.n(3), "no"), "add --lost")
	})
}

// watchDeparture is the first step of attune leave. The function that it returns waits for the report of the controller.
func (w *world) watchDeparture(m *machine) (failure func() string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	at := admin.Client{Addr: m.addr(adminPort), DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) { return w.client.Dial(ctx, addr) }}
	body, err := at.Get(ctx, "/leave/result", nil)
	w.must(err)
	return func() string {
		defer cancel()
		defer body.Close()
		var d status.Departure
		w.must(json.NewDecoder(body).Decode(&d))
		return d.Failure
	}
}

func TestSimLeaveNeedsAPeerThatTakesTheValues(t *testing.T) {
	onlyThirdHasValues(t, func(w *world, only []string) {
		w.refuses(w.askToLeave(w.n(3)), fmt.Sprintf("no peer can take the values of n3 (n1: its server %v is down; n2: ", w.n(1).servers[0]))
		time.Sleep(settling)
		if hits := having(history.Hit, w.doAll(w.n(3), history.Get, only, "")); len(hits) < len(only) {
			w.t.Errorf("n3 has %d of %d values after the refusal", len(hits), len(only))
		}
		_, err := w.command(w.n(3), "/leave", "for-good", "yes", "lost", "yes")
		w.must(err)
		_ = w.awaitExit(w.n(3)) // with one shard, it reports the loss
	})
}

func TestSimLeaveReportsItsHandover(t *testing.T) {
	everyLevel(t, outerLevels, trio(), func(w *world) {
		w.fill(w.n(1), "item", 20, "v")
		w.awaitFilled()
		failure := w.watchDeparture(w.n(3))
		w.leave(w.n(3))
		if why := failure(); why != "" {
			w.t.Errorf("n3 reports %q", why)
		}

		failure = w.watchDeparture(w.n(2))
		w.must(w.askToLeave(w.n(2)))
		w.n(1).servers[0].Kill()
		if why := failure(); !strings.Contains(why, "some may be lost") {
			w.t.Errorf("n2 reports %q", why)
		}
	})
}

// The map lists a replica that has moved until its controller reports the deletion. One that has left never would.
func TestSimControllerLeavesNoReplicaInTheMap(t *testing.T) {
	for delay := time.Duration(0); delay < 200*time.Millisecond; delay += 20 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			quick := func(c *controller.Config) { c.DrainTimeout = time.Millisecond }
			simulate(t, shape{level: linearizable, controllers: 4, durable: true, shards: 2, replicas: 4, tune: quick}, func(w *world) {
				leader := w.leader(w.machines...)
				w.moveAway(delay, leader)
				w.leave(w.except(leader)[0])
				w.moveAway(0)
				w.must(w.setKeyspace(leader, "img:"))
			})
		})
	}
}
