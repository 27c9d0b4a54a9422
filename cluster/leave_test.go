package cluster

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/tests/attunetest"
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

// A member that calls Leave has left, and one that is closed without it has failed, until it
// returns: an earlier announcement does not count for the next time.
func TestLeavingIsNotFailing(t *testing.T) {
	t.Parallel()
	a := start(t, options("a"))
	b := start(t, options("b", a.GossipAddr()))
	o := options("c", a.GossipAddr())
	for _, leaves := range []bool{true, false, true} {
		c := start(t, o) // with the same id, as with a data directory
		meet(t, a, b, c)
		if m, _ := a.Member(o.ID); m.Left {
			t.Error("it is alive and has left")
		}
		if leaves {
			leave(t, c)
		}
		c.Close()
		for _, n := range []*Cluster{a, b} {
			if left := gone(t, n, o.ID); left != leaves {
				t.Errorf("at %s it has left: %v, want %v", n.o.Name, left, leaves)
			}
		}
		time.Sleep(soonestFailure) // gossip repeats this death, which must not pass for the next
	}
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
	t.Parallel()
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
}

// An announcement that is older than the last sign of life belongs to an earlier period.
func TestLeftBeforeItWasSeen(t *testing.T) {
	t.Parallel()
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
}

// A late gossip update from before a member left does not revive it.
func TestLateUpdateAfterLeave(t *testing.T) {
	t.Parallel()
	a, b := pair(t)
	ready := func() bool { m, _ := a.Member(b.o.ID); return m.Ready }
	b.SetReady(true)
	attunetest.Eventually(t, "it is ready", ready)
	a.members.markLeft(b.o.ID, time.Now())
	b.SetReady(false)
	attunetest.Eventually(t, "it is not ready", func() bool { return !ready() })
	b.Close()
	if !gone(t, a, b.o.ID) {
		t.Error("it counts as failed")
	}
}
