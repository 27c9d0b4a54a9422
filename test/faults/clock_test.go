package faults

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// withClock has n believe a clock that is off, while what is called.
func (s *stage) withClock(n *attunetest.Controller, off time.Duration, what func()) {
	s.t.Helper()
	if err := n.Fault(url.Values{"kind": {"clock"}, "offset": {off.String()}, "for": {"1h"}}); err != nil {
		s.t.Fatal(err)
	}
	what()
	if err := n.Fault(nil); err != nil {
		s.t.Fatal(err)
	}
}

// The leader's clock is off. Where a log has the time nothing expires early or late.
func TestClockOfTheLeader(t *testing.T) {
	beside(t)
	levels(t, func(t *testing.T, level string) {
		run(t, scenario{
			Level: level, Args: []string{"--enable-faults"},
			workload: history.Expiring,
			faults: func(s *stage) {
				for _, off := range []time.Duration{time.Hour, -time.Hour} {
					leader := s.WaitLeader()
					if leader == nil {
						return
					}
					s.withClock(leader, off, func() { pause(s.t, (history.ExpiringTTL+1)*time.Second) })
				}
			},
		})
	}, linearizable, sequential)
}

// The clock of one that needs no leader is off. If it is ahead, it says so, and writes no
// more, but it answers reads; the others go on. When the clock is right again it is one of
// them. If it is behind, it is set.
func TestClockOfAReplica(t *testing.T) {
	beside(t)
	eachReplica(t, func(t *testing.T, level string) {
		run(t, scenario{
			Level: level, Args: []string{"--enable-faults"},
			workload: chainedOr(level, history.Removals),
			keeps:    20,
			faults: func(s *stage) {
				n := s.Nodes[2]
				for _, off := range []time.Duration{-time.Hour, time.Hour}[:pick(1, 2)] {
					s.withClock(n, off, func() {
						if off < 0 {
							pause(s.t, 3*time.Second)
							values := s.fill(n, "mine", 20)
							for _, other := range s.Others(n) {
								s.spread(other, values)
							}
							return
						}
						attunetest.Eventually(s.t, n.Name+" notices", func() bool {
							err := n.Ready()
							return err != nil && strings.Contains(err.Error(), "clock skew")
						})
						if got := s.say(n, "set mine 0 0 1", "x"); !strings.HasPrefix(got, "SERVER_ERROR clock skew") {
							s.t.Errorf("a write with a wrong clock: %q", got)
						}
						s.reads(n, s.values)
						for _, other := range s.Others(n) {
							s.spread(n, s.fill(other, "by-"+other.Name, 20))
						}
					})
					if !s.WaitReady(n) {
						return
					}
				}
			},
		})
	})
}
