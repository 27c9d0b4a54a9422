package sim

import (
	"fmt"
	"testing"
	"time"
)

// n4 hangs while the others restart without data. When it wakes, it tells only n1 of their former instances, for which
// the new instances answer the probes of gossip. Then n4 restarts, too.
func TestSimClusterServesAfterNewsOfFormerMembers(t *testing.T) {
	for _, shards := range []int{0, 2} {
		for _, awake := range []time.Duration{300 * time.Millisecond, time.Second} {
			t.Run(fmt.Sprintf("shards %d/awake for %v", max(shards, 1), awake), func(t *testing.T) {
				everyLevel(t, outerLevels, shape{controllers: 4, shards: shards}, func(w *world) {
					// Each restart raises the incarnation in gossip, so the news of n4 counts as newer than the new instances.
					for range 2 {
						for _, m := range []*machine{w.n(2), w.n(3)} {
							w.restart(m)
							w.awaitHealthy()
						}
					}
					hanging := w.n(4)
					w.freeze(hanging)
					w.kill(w.except(hanging)...)
					w.start(w.except(hanging)...)
					time.Sleep(time.Second)
					w.breakLink(hanging, w.n(2))
					w.breakLink(hanging, w.n(3))
					hanging.setFrozen(false)
					time.Sleep(awake)
					w.kill(hanging)
					w.heal()
					w.start(hanging)
					began := time.Now()
					w.await("all are ready", w.allReady)
					if took := time.Since(began); took > 15*time.Second {
						w.t.Errorf("the controllers are ready after %v", took)
					}
				})
			})
		}
	}
}
