package cluster

import (
	"testing"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// gone waits until a member is dead for another, and returns whether it left.
func gone(t *testing.T, at *Cluster, id uint64) (left bool) {
	t.Helper()
	attunetest.Eventually(t, "it is detected as dead", func() bool {
		m, ok := at.Member(id)
		left = m.Left
		return ok && !m.Alive
	})
	return left
}

func leave(t *testing.T, c *Cluster) {
	t.Helper()
	if err := c.Leave(within(t)); err != nil {
		t.Fatal(err)
	}
	c.Close()
}

// A member that is partitioned while another leaves takes that one for failed, and learns that
// it left from a third one.
func TestPartitionedMemberLearnsOfALeave(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a := start(t, options("a"))
		b := start(t, options("b", a.GossipAddr()))
		c := start(t, options("c", a.GossipAddr()))
		meet(t, a, b, c)
		inject(t, b, Fault{Kind: FaultPartition, Peers: []string{"a", "c"}}, MaxFault)
		if gone(t, b, c.o.ID) {
			t.Error("it has left already")
		}
		gone(t, a, b.o.ID)
		leave(t, c)
		if !gone(t, a, c.o.ID) {
			t.Error("the member that received the announcement does not know")
		}
		b.ClearFaults()
		meet(t, a, b)
		attunetest.Eventually(t, "it learns that from another member", func() bool { return gone(t, b, c.o.ID) })
	})
}

// A late gossip update from before a member left does not revive it.
func TestLateUpdateAfterLeave(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		ready := func() bool { m, _ := a.Member(b.o.ID); return m.Ready }
		b.SetReady(true)
		attunetest.Eventually(t, "it is ready", ready)
		a.members.MarkLeft(b.o.ID, members.Departure{At: time.Now()})
		b.SetReady(false)
		attunetest.Eventually(t, "it is not ready", func() bool { return !ready() })
		b.Close()
		if !gone(t, a, b.o.ID) {
			t.Error("it counts as failed")
		}
	})
}
