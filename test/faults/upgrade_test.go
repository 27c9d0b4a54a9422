package faults

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// lastRelease returns the program of the release from which a running cluster can be upgraded.
func lastRelease(t *testing.T) string {
	program := attunetest.Released(t, attunetest.LastRelease)
	beside(t)
	return program
}

// A cluster of a release becomes one of this tree, one controller after the
// other, while clients work. Between two of them both releases are in one cluster, and
// each decides and forwards what the other asks.
func TestUpgrade(t *testing.T) {
	released := lastRelease(t)
	for _, level := range []string{linearizable, eventual, causal, sequential}[:pick(2, 4)] {
		t.Run(level, func(t *testing.T) {
			total := uint64(counterBegin)
			count := func(s *stage) {
				t.Helper()
				attunetest.Eventually(t, "all controllers know each other", func() bool { return s.Agree() == nil })
				for range 5 {
					for _, n := range s.Nodes {
						total++
						out := ask(n, history.Op{Kind: history.Incr, Key: "count", Delta: 1})
						if out.Status != history.Counted || out.Number != total {
							t.Fatalf("incr at %s: %v; want %d", n.Name, out, total)
						}
					}
				}
			}
			run(t, scenario{
				Binary: released, Level: level, Durable: long || level != eventual,
				workload: history.Registers,
				keeps:    50,
				prepare: func(s *stage) {
					value := map[string]string{"count": fmt.Sprint(counterBegin)}
					ask(s.Nodes[0], set("count", value["count"]))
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

// The same with shards and a keyspace, so that commands are forwarded between the releases. While both run,
// the number of replicas changes, whichever of them decides where shards move.
func TestUpgradeWithShards(t *testing.T) {
	released := lastRelease(t)
	for _, level := range []string{eventual, linearizable, causal, sequential}[:pick(2, 4)] {
		t.Run(level, func(t *testing.T) {
			args := sharded(4, 2, "--keyspaces", "before level=linearizable")
			run(t, scenario{
				Binary: released, Level: level, Durable: true, Args: args,
				workload: tagged(history.Registers),
				keeps:    50,
				faults: func(s *stage) {
					for i, n := range s.Nodes {
						n.Stop()
						n.Binary = attunetest.Binary(t)
						n.Start()
						if !s.WaitReady(s.Nodes...) {
							return
						}
						replicas := 3 - i%2
						if out, err := s.attune(n, "shards", "--replicas", fmt.Sprint(replicas)); err != nil {
							t.Fatalf("%v: %s", err, out)
						}
						s.replicated(n, replicas)
						s.progress("with " + n.Name + " upgraded")
					}
				},
			})
		})
	}
}

// Sets and deletes race with conditional commands. The replicas converge, and the last release opens the log of this one.
func TestUpgradeAndRollbackWithCorrections(t *testing.T) {
	released := lastRelease(t)
	levels(t, func(t *testing.T, level string) {
		run(t, scenario{
			Binary: released, Level: level, Durable: true,
			workload: history.Mixed,
			keeps:    50,
			faults: func(s *stage) {
				for i, binary := range []string{attunetest.Binary(t), attunetest.Binary(t), released} {
					n := s.Nodes[i%2]
					n.Stop()
					n.Binary = binary
					n.Start()
					if !s.WaitReady(n) {
						return
					}
					s.lastFor(500)
				}
			},
		})
	}, eventual, causal)
}
