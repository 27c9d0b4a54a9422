package sim

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestSimLastGossipMemberWaitsForACopy(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		kept := w.fill(w.n(1), "k", 200, "v")
		w.must(w.stopLastDuringCopy(func() {}))
		w.start(w.n(2), w.n(3))
		w.awaitHealthy()
		w.must(w.have(kept, "v"))
	})
}

func TestSimLastGossipMemberReportsAFailedCopy(t *testing.T) {
	everyLevel(t, gossipLevels, shape{controllers: 3}, func(w *world) {
		w.fill(w.n(1), "k", 200, "v")
		err := w.stopLastDuringCopy(func() {
			time.Sleep(300 * time.Millisecond)
			w.kill(w.n(1))
		})
		if !strings.Contains(fmt.Sprint(err), "are lost") {
			w.t.Errorf("the stop of n3 ends with %v", err)
		}
	})
}

// A peer that stops does not serve either, but it is no reason for a long wait, or for an error.
func TestSimStopOfAWholeGossipClusterIsNoFailure(t *testing.T) {
	for _, gap := range []time.Duration{0, time.Millisecond, 20 * time.Millisecond, 200 * time.Millisecond} {
		t.Run(fmt.Sprint(gap, " apart"), func(t *testing.T) {
			everyLevel(t, gossipLevels, shape{controllers: 9}, func(w *world) {
				w.fill(w.n(1), "k", 20, "v")
				w.awaitMembers()
				began := time.Now()
				for _, m := range w.machines {
					w.terminate(m)
					time.Sleep(gap)
				}
				for _, m := range w.machines {
					w.must(w.awaitExit(m))
				}
				if took := time.Since(began); took > 10*time.Second {
					w.t.Errorf("the stop takes %v", took)
				}
			})
		})
	}
}
