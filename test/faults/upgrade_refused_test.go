package faults

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
	"github.com/attunekv/attune/test/attunetest"
)

// An expired release is refused, whichever side joins, and the logs of both sides name the way. That way keeps all items.
func TestUpgradeRefusesAnExpiredRelease(t *testing.T) {
	expired, current := attunetest.Released(t, attunetest.ExpiredRelease), attunetest.Binary(t)
	beside(t)
	for name, o := range map[string]attunetest.ClusterOptions{
		linearizable: {Level: linearizable},
		eventual:     {Level: eventual},
		"shards":     {Level: eventual, Args: sharded(2, 3)},
	} {
		t.Run(name, func(t *testing.T) {
			o.Binary, o.Durable = expired, true
			s := start(t, o)
			values := s.fill(s.Nodes[0], "before", 50)
			settled := func() {
				if !s.WaitReady(s.Nodes...) {
					t.FailNow()
				}
				for _, n := range s.Nodes {
					s.spread(n, values)
				}
			}
			// joinAs restarts a controller with another release than its peers.
			joinAs := func(binary string, n *attunetest.Controller) {
				_, before := n.LogTail(1)
				_, peerBefore := s.Nodes[1].LogTail(1)
				restartAs(binary, n)
				s.awaitRefusal(n, before)
				s.awaitRefusal(s.Nodes[1], peerBefore)
				s.WaitReady(s.Others(n)...)
				s.reads(s.Nodes[1], values)
				maps.Copy(values, s.fill(s.Nodes[1], n.Name, 50))
				if n.Ready() == nil && ask(n, get(n.Name+"-0")).Status == history.Hit {
					t.Errorf("a write has reached %s from another release", n.Name)
				}
			}
			settled()
			joinAs(current, s.Nodes[0])
			s.staysUnready(s.Nodes[0])
			restartAs(current, s.Nodes...)
			settled()
			joinAs(expired, s.Nodes[2])
			restartAs(current, s.Nodes[2])
			settled()
		})
	}
}

// awaitRefusal waits until the log of n names the way of an upgrade, after its first lines.
func (s *stage) awaitRefusal(n *attunetest.Controller, skipped int) {
	s.t.Helper()
	attunetest.Eventually(s.t, n.Name+" logs the refusal", func() bool {
		_, lines := n.LogTail(1)
		log, _ := n.LogTail(lines - skipped)
		return strings.Contains(log, "runs a release before 0.10.0: upgrade all controllers")
	})
}

// staysUnready watches n for longer than a controller with data waits for its peers before it serves alone. Its peers
// are refused, but serve, so its own copy is outdated.
func (s *stage) staysUnready(n *attunetest.Controller) {
	s.t.Helper()
	for end := time.Now().Add(4 * time.Second); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if n.Ready() == nil {
			s.t.Fatalf("%s is ready without its peers", n.Name)
		}
	}
}

// restartAs stops some controllers, and then starts them with another program.
func restartAs(binary string, nodes ...*attunetest.Controller) {
	for _, n := range nodes {
		n.Stop()
	}
	for _, n := range nodes {
		n.Binary = binary
		n.Start()
	}
}
