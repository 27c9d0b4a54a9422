package faults

import (
	"testing"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// All are killed, and had everything only in memory: a new cluster, and an empty
// one, whatever the backends still hold of the old one.
func TestAllReplicasKilled(t *testing.T) {
	onlyLong(t)
	eachReplica(t, func(t *testing.T, level string) {
		s := start(t, attunetest.ClusterOptions{Level: level, Memcached: true})
		values := s.fill(s.Nodes[0], "old", 200)
		s.spread(s.Nodes[1], values)
		s.restartAll()
		for _, n := range s.Nodes {
			s.reads(n, gone(values))
		}
		values = s.fill(s.Nodes[1], "old", 200) // the same keys again
		for _, n := range s.Nodes {
			s.spread(n, values)
		}
	})
}

// All are killed, and have their journals and their memcached servers: nothing that was acknowledged is gone.
func TestAllDurableReplicasKilled(t *testing.T) {
	onlyLong(t) // TestAllKilledOverPebble shows it in the short one
	eachReplica(t, func(t *testing.T, level string) {
		run(t, scenario{
			Level: level, Durable: true, Memcached: true,
			workload: history.Removals,
			faults: func(s *stage) {
				for range 5 {
					for _, n := range s.Nodes {
						s.kill(n)
					}
					for _, n := range s.Nodes {
						n.Start()
					}
					if !s.WaitReady(s.Nodes...) {
						return
					}
					s.progress("by the restarted controllers")
				}
			},
		})
	})
}
