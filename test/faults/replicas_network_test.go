package faults

import (
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// Frames between controllers are lost, late, come twice and out of order.
func TestBadNetworkOfReplicas(t *testing.T) {
	beside(t)
	workloads := map[string][]history.Workload{
		// What others decide need not be here in time at the eventual level, so there a
		// connection may go back; sets and deletes it may not.
		causal:   {history.Chained, history.Removals, history.Mixed, history.CASRegisters, history.Locks, history.Appends},
		eventual: {history.Removals, history.Registers},
	}
	eachReplica(t, func(t *testing.T, level string) {
		for _, w := range workloads[level][:pick(1, len(workloads[level]))] {
			t.Run(w.Name, func(t *testing.T) {
				run(t, scenario{
					Level:    level,
					workload: w,
					rules:    history.Rules{Shared: true},
					faults: func(s *stage) {
						s.Net.All(s.Names(), attunetest.Rule{
							Drop: 0.3, Duplicate: 0.2, Reorder: 0.2, Delay: pick(20*time.Millisecond, 200*time.Millisecond), Jitter: 50 * time.Millisecond,
						})
						s.lastFor(pick[int64](1000, 2000))
					},
				})
			})
		}
	})
}

// The same for a counter: what came twice is not done twice.
func TestCounterInABadNetwork(t *testing.T) {
	beside(t)
	const key = "counter"
	onlyLong(t)
	eachReplica(t, func(t *testing.T, level string) {
		counting(t, scenario{
			Level: level, Args: []string{"--op-timeout", "1s"},
			workload: history.Increments(key),
			clients:  12,
			bounded:  true,
			faults: func(s *stage) {
				s.Net.All(s.Names(), attunetest.Rule{Drop: 0.2, Duplicate: 0.3, Reorder: 0.2, Delay: 20 * time.Millisecond, Jitter: 50 * time.Millisecond})
				pause(s.t, 10*time.Second)
			},
		}, key)
	})
}
