package faults

import (
	"context"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// parted checks how both sides of a cut behave at linearizable once they noticed it.
func parted(s *stage, minority, majority []*attunetest.Controller) {
	s.t.Helper()
	if s.WaitLeader(majority...) == nil || !s.WaitReady(majority...) {
		return
	}
	out := ask(majority[0], set("parted", "parted.1;"))
	if out.Status != history.Stored {
		s.t.Errorf("the majority does not write: %v", out)
	}
	for _, n := range minority {
		if out := ask(n, set("other", "other.1;")); out.Status != history.Unknown {
			s.t.Errorf("%s writes, cut off from the majority: %v", n.Name, out)
		}
		if out := ask(n, get("parted")); out.Status != history.Unknown {
			s.t.Errorf("%s reads, cut off from the majority: %v", n.Name, out)
		}
	}
}

// Frames between controllers are lost, late, come twice and out of order.
func TestBadNetwork(t *testing.T) {
	beside(t)
	for _, w := range []history.Workload{history.Counters, history.Mixed, history.CASRegisters, history.Locks, history.Appends}[:pick(1, 5)] {
		t.Run(w.Name, func(t *testing.T) {
			run(t, scenario{
				Level:    linearizable,
				workload: w,
				clients:  6,
				faults: func(s *stage) {
					s.Net.All(s.Names(), attunetest.Rule{
						Drop: 0.3, Duplicate: 0.2, Reorder: 0.2, Delay: pick(20*time.Millisecond, 200*time.Millisecond), Jitter: 50 * time.Millisecond,
					})
					s.lastFor(100)
					var lost uint64
					for _, a := range s.Names() {
						for _, b := range s.Names(a) {
							lost += s.Net.Traffic(a, b).Dropped
						}
					}
					if lost == 0 {
						s.t.Error("the network lost nothing")
					}
				},
			})
		})
	}
}

// pause lets the fault last.
func pause(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	<-ctx.Done()
}
