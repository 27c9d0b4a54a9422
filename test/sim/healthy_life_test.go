package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/lab/history"
)

// Operators alert on warnings, so all that is meant to happen must pass without one.
func TestSimHealthyLifeLogsNoWarning(t *testing.T) {
	embedded := shape{controllers: 3, tune: func(c *controller.Config) { c.MemoryLimit = 8 << 20 }}
	for name, s := range map[string]shape{"embedded": embedded, "memcached": trio()} {
		for _, s.durable = range []bool{false, true} {
			t.Run(fmt.Sprint(name, ",data-dir=", s.durable), func(t *testing.T) { twoLayouts(t, s, (*world).liveHealthily) })
		}
	}
}

func (w *world) liveHealthily() {
	for batch := 0; w.figure(w.n(1), "evictions") < 100; batch++ {
		w.stream(w.n(1), fmt.Sprint("page", batch, "-"), 200, 0)
	}
	settle := func() {
		w.awaitHealthy()
		w.awaitFilled()
		w.stream(w.n(2), fmt.Sprint("page", time.Now().Unix(), "-"), 50, 0)
		time.Sleep(5 * time.Second)
	}
	for _, m := range w.machines {
		settle()
		w.must(w.stop(m))
		time.Sleep(w.between(0, 3*time.Second))
		w.start(m)
	}
	settle()
	if m := w.n(1); m.servers != nil {
		w.setServers(m, m.servers[0], w.newServer(w.server))
		settle()
	}
	w.start(w.addMachine())
	settle()
	w.doAll(w.n(3), history.Set, keys("last", 50), fillerValue)
	w.must(w.stop(w.machines...))
	for _, line := range w.journal.firstWarnings() {
		w.t.Error(line)
	}
}

func TestSimRestartOfTheOnlyControllerLogsNoWarning(t *testing.T) {
	everyLevel(t, outerLevels, shape{controllers: 1, serversEach: 1, durable: true}, func(w *world) {
		items := w.fill(w.n(1), "item", 20, "v")
		w.restart(w.n(1))
		w.awaitHealthy()
		w.must(w.have(items, "v"))
		for _, line := range w.journal.firstWarnings() {
			w.t.Error(line)
		}
	})
}
