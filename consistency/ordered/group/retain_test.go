package group_test

import (
	"bytes"
	"fmt"
	"path/filepath"
	"slices"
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

// slowWriter calls before ahead of its first write.
type slowWriter struct {
	bytes.Buffer
	before func()
}

func (w *slowWriter) Write(p []byte) (int, error) {
	if w.Len() == 0 {
		w.before()
	}
	return w.Buffer.Write(p)
}

// A large index takes seconds to fetch, and the follower is silent for more seconds while it installs it. The leader
// keeps all writes of that time, and no more of them in memory than its budget allows. It gives up only if they
// exceed the temporary file, too, or if there is none.
func TestSimSlowStateTransferNeedsOneSnapshot(t *testing.T) {
	for _, c := range []struct {
		dir                 string
		fileLimit, resident int64
		snapshots           int
	}{
		{"", 1 << 30, 4 * simLogBudget, 1},
		{"", 10 * simLogBudget, 11 * simLogBudget, 2},
		{filepath.Join(t.TempDir(), "missing"), 1 << 30, 13 * simLogBudget, 2},
	} {
		s := newSim(t, 1, broken{})
		leader, n := s.roles(t)
		leader.spill.SetLimit(c.fileLimit)
		leader.spill.Dir = c.dir
		var fetches []*group.IndexFetch
		n.observe = func(rd *group.Ready) {
			if rd.Index != nil {
				fetches = append(fetches, rd.Index)
			}
			if len(fetches) == 1 {
				rd.Index = nil
			}
		}
		n.crash(true)
		n.boot(false)
		s.run(s.now + time.Second)
		if len(fetches) != 1 {
			t.Fatalf("%d snapshots were announced", len(fetches))
		}
		var resident int64
		leader.observe = func(*group.Ready) { resident = max(resident, leader.store.Resident()) }
		write := func() {
			for end := s.now + group.SnapshotTimeout + time.Second; s.now < end; s.run(s.now + 100*time.Millisecond) {
				leader.submit(group.Write, time.Second, leader.op(attune.Set, "k", strings.Repeat("v", 2000)))
			}
		}
		stream := &slowWriter{before: write}
		if err := leader.core.WriteIndex(fetches[0].Request, stream); c.snapshots == 1 {
			s.must(err)
		}
		n.paused = true
		write()
		n.paused = false
		index, err := n.rep.Transfer.Prepare(stream)
		n.post(func() { n.core.IndexFetched(fetches[0], index, err) })
		s.run(s.now + 2*group.SnapshotTimeout)
		// A follower may ask again for a snapshot that was withdrawn, as the leader has repeated its announcement.
		fetches = slices.CompactFunc(fetches, func(a, b *group.IndexFetch) bool { return bytes.Equal(a.Request, b.Request) })
		if len(fetches) != c.snapshots || !s.equal() || leader.spill.Used() != 0 {
			t.Errorf("%d snapshots, want %d; %d bytes are left in the file\n%s", len(fetches), c.snapshots, leader.spill.Used(), s.describe())
		}
		if resident > c.resident {
			t.Errorf("with a file of %d bytes, the log had %d in memory", c.fileLimit, resident)
		}
	}
}

// A follower that finds megabytes of appends at once stops soon after they have overloaded its backend.
func TestSimFollowerChecksItsBackendWithinATurn(t *testing.T) {
	const writes, size = 16, 500_000
	s := newSim(t, 1, broken{})
	leader, n := s.roles(t)
	n.crash(true)
	n.fullAt = 2
	n.boot(false)
	s.run(s.now + 5*time.Second)
	leader.logMemory.SetLimit(1 << 30)
	s.perByte, leader.busy = time.Nanosecond, make(map[uint64]time.Duration) // appends then arrive in order
	n.paused = true
	for i := range writes {
		leader.submit(group.Write, time.Second, leader.op(attune.Set, fmt.Sprint(i), strings.Repeat("v", size)))
		s.run(s.now + 5*time.Millisecond)
	}
	n.paused = false
	n.turn()
	if applied := n.rep.Len(); applied < n.fullAt || applied > writes/3 {
		t.Errorf("%d of %d writes are applied", applied, writes)
	}
	n.fullAt = 2 * writes
	s.run(s.now + 2*group.SnapshotTimeout)
	if n.rep.Index.Digest() != leader.rep.Index.Digest() {
		t.Errorf("the follower has not caught up\n%s", s.describe())
	}
}
