package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// startAlone starts a controller with --expect 1 --join ITSELF.
func (w *world) startAlone(m *machine) {
	usual := w.tune
	w.tune = func(c *controller.Config) { c.Expect, c.Join = 1, []string{c.Gossip} }
	w.start(m)
	w.tune = usual
}

// requireText requires a text in the response of the admin API, or in its error.
func (w *world) requireText(m *machine, path, text string) {
	w.t.Helper()
	if body, err := w.request(m, path, nil, clientTimeout); !strings.Contains(fmt.Sprint(string(body), err), text) {
		w.t.Errorf("%s of %v lacks %q: %s, %v", path, m, text, body, err)
	}
}

func TestSimSecondClusterServesNoClients(t *testing.T) {
	twoLayouts(t, shape{controllers: 3}, func(w *world) {
		kept, first := w.fill(w.n(1), "k", 10, "v"), w.n(1)
		for _, down := range []time.Duration{time.Minute, 100 * time.Millisecond} {
			w.kill(first)
			time.Sleep(down)
			w.startAlone(first)
			for _, later := range []time.Duration{10 * time.Second, time.Minute} {
				time.Sleep(later)
				w.requireText(first, "/readyz", "has founded a second cluster")
				if !w.dismisses(first.addr(clientPort), "get k0\r\n") {
					w.t.Error("the second cluster serves")
				}
				w.must(w.ready(w.n(2)))
				w.requireText(w.n(2), "/api/health", "belongs to another cluster")
			}
			w.crashAndStart(0, first)
			w.awaitHealthy()
			w.awaitProblems("")
			w.must(w.have(kept, "v"))
		}
	})
}

// All have the address of n1 as their only entry in join, so n1 finds no peer by its settings. It must wait for expect
// controllers, which the settings therefore require with such a join.
func TestSimOnlySeedRestartsIntoItsCluster(t *testing.T) {
	for layout, shards := range map[string]int{"one shard": 0, "shards": 2} {
		t.Run(layout, func(t *testing.T) {
			s := shape{level: linearizable, controllers: 3, shards: shards, seed: setting(t, "ATTUNE_SIM_FIRST", 0)}
			simulateStart(t, s, func(w *world) {
				seed := w.n(1)
				w.setJoin(seed.ip.String())
				w.start(w.machines...)
				w.awaitHealthy()
				locks := w.fill(w.n(2), "lock", 20, "held")
				for _, down := range []time.Duration{0, time.Minute} {
					w.partition(seed)
					w.crashAndStart(down, seed)
					time.Sleep(10 * time.Second)
					if w.ready(seed) == nil {
						w.t.Fatal("n1 serves without its peers")
					}
					w.heal()
					w.servesAgain(2 * healsWithin)
					if refused := having(history.NotStored, w.doAll(seed, history.Add, locks, "again")); len(refused) != len(locks) {
						w.t.Errorf("only %d of %d locks are held at n1", len(refused), len(locks))
					}
				}
			})
		})
	}
}

func TestSimStrangerStopsNoCluster(t *testing.T) {
	simulateStart(t, shape{level: eventual, controllers: 3}, func(w *world) {
		w.partition(w.n(1))
		w.startAlone(w.n(1))
		w.tune = func(c *controller.Config) { c.Expect = 2 }
		w.start(w.n(2), w.n(3))
		time.Sleep(time.Minute)
		w.heal()
		time.Sleep(20 * time.Second)
		for _, m := range w.machines {
			w.must(w.ready(m))
			w.requireText(m, "/api/health", "to another cluster")
		}
	})
}

func TestSimLastOfTwoNamesItsRemedy(t *testing.T) {
	twoLayouts(t, shape{controllers: 2}, func(w *world) {
		last := w.n(1)
		w.kill(w.machines...)
		w.start(last)
		time.Sleep(time.Minute)
		w.requireText(last, "/readyz", "--expect 1 --join "+last.addr(gossipPort))
		if w.journal.count("clients are refused") == 0 {
			w.t.Error("the log does not say it")
		}
		w.kill(last)
		w.startAlone(last)
		w.await("it is ready", func() error { return w.ready(last) })
		w.start(w.n(2))
		w.awaitHealthy()
	})
}
