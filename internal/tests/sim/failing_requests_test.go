package sim

import (
	"testing"
	"time"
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
