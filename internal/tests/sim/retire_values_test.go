package sim

import (
	"testing"
	"time"
)

// n1 drops the values that its server does not take, as its peers have them. So these must not give up their replicas.
func TestSimRetiringReplicaPassesItsValues(t *testing.T) {
	s := coldTrio
	s.shards = 3
	everyLevel(t, outerLevels, s, func(w *world) {
		server := w.n(1).servers[0]
		server.Kill()
		items := w.fill(w.n(2), "item", w.forEveryShard(), "v")
		w.must(w.setReplicas(w.n(1), 1))
		time.Sleep(20 * time.Second)
		server.Restart()
		w.awaitHealthy()
		w.awaitFilled()
		w.must(w.have(items, "v"))
	})
}
