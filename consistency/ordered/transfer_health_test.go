package ordered

import (
	"testing"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/tests/simnet"
)

// The status is renewed at each tick, and a tick may fall into the moment in which a transfer leaves the group without a leader.
func TestFormerLeaderIsHealthyWhenATransferReturns(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		g := newGroup(t, 3, false)
		for _, m := range g.members {
			slow := cluster.Fault{Kind: cluster.FaultDelay, Delay: 5 * time.Millisecond}
			for _, peer := range g.members {
				if peer != m {
					slow.Peers = append(slow.Peers, peer.o.Name)
				}
			}
			if _, err := m.cluster.Cluster().Inject(slow, cluster.MaxFault); err != nil {
				t.Fatal(err)
			}
		}
		for round := range 50 {
			time.Sleep(time.Second + time.Duration(round)*time.Millisecond)
			for _, m := range g.members {
				if m.Status().Role != "leader" {
					continue
				}
				if _, err := m.Transfer(t.Context(), ""); err != nil {
					t.Fatal(err)
				}
				if err := m.Health(); err != nil {
					t.Fatalf("after transfer %d: %v", round, err)
				}
				break
			}
		}
	})
}
