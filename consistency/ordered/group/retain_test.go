package group_test

import (
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// A follower that responds and lacks entries makes writes wait for a moment, and keeps its place in the log. One
// that lags for longer loses it, and costs little of the rate.
func TestSimLaggingFollower(t *testing.T) {
	const size, every = 2000, 10 * time.Millisecond
	for _, c := range []struct {
		lagsFor  time.Duration
		snapshot bool
	}{{250 * time.Millisecond, false}, {3 * time.Second, true}} {
		s := newSim(t, 1, broken{})
		leader, follower := s.roles(t)
		began, snapshot := s.now, false
		s.tap = func(f *simFrame) bool {
			for _, m := range f.messages() {
				lags := m.GetTo() == follower.id && s.now < began+c.lagsFor
				if lags && (m.GetType() == pb.MsgApp || m.GetType() == pb.MsgSnap) {
					return false
				}
				snapshot = snapshot || m.GetType() == pb.MsgSnap
			}
			return true
		}
		largest, slowest := int64(0), time.Duration(0)
		for s.now < began+c.lagsFor {
			sent := s.now
			call := leader.submit(group.Write, time.Second, leader.op(attune.Set, "k", strings.Repeat("v", size)))
			for s.run(s.now + every); call.Res[0].Status != attune.Stored; s.run(s.now + every) {
				if s.now > sent+time.Second {
					t.Fatalf("a write has failed: %v", call.Err)
				}
			}
			slowest = max(slowest, s.now-sent)
			if first, _ := leader.store.FirstIndex(); first <= follower.m.State.Applied+1 { // else a snapshot may pin the log
				largest = max(largest, leader.store.Bytes())
			}
		}
		s.run(s.now + 2*group.SnapshotTimeout)
		if snapshot != c.snapshot || !s.equal() {
			t.Errorf("after %v: snapshot %v\n%s", c.lagsFor, snapshot, s.describe())
		}
		if largest < 2*simLogBudget || largest > 3*simLogBudget+2*size || slowest > 500*time.Millisecond {
			t.Errorf("after %v: the log had %d bytes, and a write took %v", c.lagsFor, largest, slowest)
		}
		if left := leader.store.Bytes(); left > simLogBudget {
			t.Errorf("after %v: %d bytes of log are left", c.lagsFor, left)
		}
	}
}
