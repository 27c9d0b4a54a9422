package cluster

import (
	"encoding/binary"
	"testing"
	"time"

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

func TestLateGossipDoesNotUndoLeaving(t *testing.T) {
	now := time.Now()
	for after, want := range map[time.Duration]bool{200 * time.Millisecond: true, 2 * time.Second: false} {
		r := record{leftAt: now, aliveSince: now.Add(100 * time.Millisecond), diedAt: now.Add(after)}
		if r.left() != want {
			t.Errorf("dead %v after the announcement, it has left: %v", after, !want)
		}
	}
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

// An announcement that is older than the last sign of life belongs to an earlier period.
func TestLeftBeforeItWasSeen(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		id := b.o.ID
		said := func(ago time.Duration) []byte {
			return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, id), uint64(ago.Milliseconds()))
		}
		b.Close()
		gone(t, a, id)
		a.members.mergeLeft(said(time.Hour))
		for _, damaged := range [][]byte{said(0)[:15], said(-time.Second), said(2 * forgetAfter)} {
			a.members.mergeLeft(damaged)
		}
		if gone(t, a, id) {
			t.Error("accepted an outdated announcement")
		}
		a.members.mergeLeft(said(0))
		if !gone(t, a, id) {
			t.Error("ignored a current announcement")
		}
		if got := a.members.encodeLeft(); len(got) != 16 || binary.LittleEndian.Uint64(got) != id {
			t.Errorf("passes on %x", got)
		}
	})
}

// A late gossip update from before a member left does not revive it.
func TestLateUpdateAfterLeave(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		a, b := pair(t)
		ready := func() bool { m, _ := a.Member(b.o.ID); return m.Ready }
		b.SetReady(true)
		attunetest.Eventually(t, "it is ready", ready)
		a.members.markLeft(b.o.ID, departure{at: time.Now()})
		b.SetReady(false)
		attunetest.Eventually(t, "it is not ready", func() bool { return !ready() })
		b.Close()
		if !gone(t, a, b.o.ID) {
			t.Error("it counts as failed")
		}
	})
}
