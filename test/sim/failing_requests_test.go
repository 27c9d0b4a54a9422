package sim

import (
	"testing"
	"time"

	"github.com/attunekv/attune/controller"
)

// A proxy responds although one of its servers is dead. No client needs to notice that first.
func TestSimDeadServerBehindAProxyIsShown(t *testing.T) {
	twoLayouts(t, proxiedTrio(), func(w *world) {
		w.fill(w.n(1), "live", 90, "v")
		w.fill(w.n(1), "dead", 30, "v")
		time.Sleep(time.Second)
		proxy := w.n(1).servers[0]
		proxy.FailKeys("dead")
		w.awaitProblems("the backend of n1 cannot be backfilled")
		w.requireText(w.n(1), "/api/node", "requests keep failing")
		proxy.FailKeys("")
		w.awaitFilled()
		w.awaitProblems("")
	})
}

// Each value that the server lacks is in the hot cache, so no search for it fails.
func TestSimServerThatRejectsWritesIsShown(t *testing.T) {
	twoLayouts(t, shape{controllers: 3, serversEach: 1}, func(w *world) {
		server := w.n(1).servers[0]
		items := w.fill(w.n(1), "item", 60, "v")
		time.Sleep(time.Second)
		server.RejectValues(true)
		server.Flush()
		w.awaitProblems("the backend of n1 cannot be backfilled")
		w.requireText(w.n(1), "/api/node", "read only")
		server.RejectValues(false)
		w.awaitFilled()
		w.awaitProblems("")
		w.must(w.have(items, "v"))
	})
}

func TestSimDeadServerBehindTheProxyOfASingleController(t *testing.T) {
	s := proxiedTrio()
	s.controllers, s.tune = 1, func(c *controller.Config) { c.Join = nil }
	everyLevel(t, outerLevels[:1], s, func(w *world) {
		w.fill(w.n(1), "item", 30, "v")
		w.n(1).servers[0].FailKeys("item1")
		w.awaitProblems("the backend of n1 cannot be backfilled")
		w.n(1).servers[0].FailKeys("")
		w.awaitProblems("")
	})
}
