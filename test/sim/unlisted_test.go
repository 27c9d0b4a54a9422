package sim

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// Membership gossip tells a restarted controller nothing of a dead one, so the survivors list different members. Either
// of them may coordinate.
func TestSimCollectsWithOneDeadAndOneRestarted(t *testing.T) {
	const maxAge = patience + time.Minute
	for _, when := range []time.Duration{time.Minute, maxAge + time.Minute} { // before and after the expulsion
		for _, coordinator := range []bool{false, true} {
			t.Run(fmt.Sprintf("after %v, coordinator %v", when, coordinator), func(t *testing.T) {
				simulate(t, shape{level: eventual, controllers: 3, durable: true, tombstoneMaxAge: maxAge}, func(w *world) {
					doomed, kept := w.fill(w.n(3), "doomed", 20, "v"), w.fill(w.n(3), "kept", 20, "v")
					w.kill(w.n(3))
					w.bury(w.n(1), "early", 20)
					time.Sleep(when)
					id := func(m *machine) string { return w.stats(m)["origin"] }
					restarted := w.n(2)
					if firstCoordinates := id(w.n(1)) < id(w.n(2)); firstCoordinates == coordinator {
						restarted = w.n(1)
					}
					w.restart(restarted)
					w.await("they are ready", w.allReady)
					w.doAll(w.n(1), history.Delete, doomed, "")
					time.Sleep(maxAge - when)
					w.awaitCollected()
					w.start(w.n(3))
					w.awaitHealthy()
					w.must(errors.Join(w.have(doomed, ""), w.have(kept, "v")))
				})
			})
		}
	}
}
