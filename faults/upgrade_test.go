package faults

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune/internal/attunetest"
	"github.com/attunekv/attune/internal/history"
)

// A cluster of the newest release becomes one of this tree, one controller after the
// other, while clients work. Between two of them both releases are in one cluster, and
// each decides and forwards what the other asks.
func TestUpgrade(t *testing.T) {
	beside(t)
	released := attunetest.Released(t)
	for _, level := range []string{linearizable, eventual, causal, sequential}[:pick(2, 4)] {
		t.Run(level, func(t *testing.T) {
			total := uint64(counterBegin)
			count := func(s *stage) {
				t.Helper()
				attunetest.Eventually(t, "all controllers know each other", func() bool { return s.Agree() == nil })
				for range 5 {
					for _, n := range s.Nodes {
						total++
						out := s.do(n, history.Op{Kind: history.Incr, Key: "count", Delta: 1})
						if out.Status != history.Counted || out.Number != total {
							t.Fatalf("incr at %s: %v; want %d", n.Name, out, total)
						}
					}
				}
			}
			run(t, scenario{
				ClusterOptions: attunetest.ClusterOptions{Binary: released, Level: level, Durable: long || level != eventual, Args: []string{"--op-timeout", "20s"}},
				workload:       history.Registers,
				keeps:          50,
				prepare: func(s *stage) {
					value := map[string]string{"count": fmt.Sprint(counterBegin)}
					s.do(s.Nodes[0], set("count", value["count"]))
					for _, n := range s.Nodes {
						s.spread(n, value)
					}
				},
				faults: func(s *stage) {
					count(s)
					for _, n := range s.Nodes {
						n.Stop()
						n.Binary = attunetest.Binary(t)
						n.Start()
						if !s.WaitReady(n) {
							return
						}
						s.progress("with " + n.Name + " upgraded")
						count(s)
					}
				},
			})
		})
	}
}
