package ordered

import (
	"testing"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/test/simnet"
)

// The status is renewed at each tick, and a tick may fall into the moment in which a transfer leaves the group without a leader.
func TestBothLeadersAreHealthyWhenATransferReturns(t *testing.T) {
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
				leader, err := m.Transfer(t.Context(), "")
				if err != nil {
					t.Fatal(err)
				}
				for _, peer := range g.members {
					tookPart := peer == m || peer.o.Name == leader
					if err := peer.Health(); tookPart && err != nil {
						t.Fatalf("%s after transfer %d: %v", peer.o.Name, round, err)
					}
				}
				break
			}
		}
	})
}
