package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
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
