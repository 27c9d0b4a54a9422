package group_test

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// A fetched index that the log has made redundant may grow as large as the replica's own: it must not be
// kept until the next snapshot, which may never come.
func TestSimUnusedFetchedIndexIsReleased(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, n := s.roles(t)
	var fetch *group.IndexFetch
	n.observe = func(rd *group.Ready) { fetch, rd.Index = cmp.Or(fetch, rd.Index), nil }
	meta := &pb.SnapshotMetadata{ConfState: n.conf(), Index: new(n.m.State.Applied + 1), Term: new(n.m.State.Term)}
	n.receive(&pb.Message{
		Type: pb.MsgSnap.Enum(), From: new(leader.id), To: new(n.id), Term: meta.Term,
		Snapshot: &pb.Snapshot{Metadata: meta, Data: n.m.State.Encode(make([]byte, 8))},
	})
	s.ask(leader, simInput{verb: attune.Set, key: "k", value: "v"})
	var stream bytes.Buffer
	snap, err := leader.rep.Transfer.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	defer snap.Close()
	if _, err := snap.WriteTo(&stream); err != nil {
		t.Fatal(err)
	}
	index, err := n.rep.Transfer.Prepare(&stream)
	if err != nil {
		t.Fatal(err)
	}
	kept := weak.Make(index)
	n.core.IndexFetched(fetch, index, nil)
	n.turn()
	runtime.GC()
	if kept.Value() != nil {
		t.Error("the index is kept")
	}
	s.want(n, "k", "v")
}

// A new member that has the index but not the values neither serves nor votes. The values of a snapshot
// that this one has replaced do not complete it.
func TestSimAMemberWithoutItsValuesIsNoVoter(t *testing.T) {
	s := newSim(t, 1, broken{})
	_, n := s.roles(t)
	n.crash(true)
	var installed uint64
	n.starved, n.observe = true, func(rd *group.Ready) { installed = max(installed, rd.Values) }
	n.boot(false)
	s.run(s.now + 5*time.Second)
	n.core.ValuesReceived(installed - 1)
	s.run(s.now + 5*time.Second)
	if installed == 0 || n.votes() || n.core.Serving() {
		t.Fatalf("installed %d: %s", installed, s.describe())
	}
	call := n.submit(group.Barrier, opTimeout)
	n.turn()
	if !errors.Is(call.Err, group.ErrNotReady) {
		t.Errorf("a read returned %v", call.Err)
	}
	n.starved = false
	s.run(s.now + 5*time.Second)
	if !s.whole() {
		t.Error("not promoted to voter: " + s.describe())
	}
}

// A snapshot may include earlier local proposals: they must not be executed again.
func TestSimProposalsBehindASnapshotAreUnknown(t *testing.T) {
	s := newSim(t, 1, broken{})
	old, other := s.roles(t)
	s.ask(old, simInput{verb: attune.Set, key: "k", value: "0"})
	call := old.submit(group.Write, 0, old.op(attune.Incr, "k", ""))
	old.turn()
	s.isolate(old) // its appends are in transit
	s.run(s.now + 5*time.Second)
	s.outgrow(other)
	clear(s.cut)
	s.run(s.now + 5*time.Second)
	if !errors.Is(call.Err, group.ErrUnknown) {
		t.Errorf("answered with %v", call.Err)
	}
	s.want(old, "k", "1")
}

// While a follower fetches a snapshot, the log after it is retained, or the follower would need one
// snapshot after another.
func TestSimTheLogAfterASnapshotIsKept(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, n := s.roles(t)
	n.crash(true)
	announced := s.capture(has(pb.MsgSnap))
	n.boot(false)
	s.run(s.now + time.Second)
	if len(*announced) == 0 {
		t.Fatal("no snapshot was announced")
	}
	n.crash(true)
	at := leader.m.State.Applied
	s.outgrow(leader)
	if leader.store.Bytes() < 2*simLogBudget {
		t.Fatalf("%d bytes of log are too few for this test", leader.store.Bytes())
	}
	if first, _ := leader.store.FirstIndex(); first > at+1 {
		t.Errorf("the snapshot is at %d, and the log begins at %d", at, first)
	}
	// A snapshot that no follower fetches times out.
	s.run(s.now + group.SnapshotTimeout)
	s.outgrow(leader)
	if leader.store.Bytes() > 2*simLogBudget {
		t.Errorf("%d bytes of log are kept", leader.store.Bytes())
	}
	index, err := leader.rep.Transfer.IndexSnapshot() // one can be open at a time
	s.must(err)
	index.Close()
}

// A failed write of the state is retried. But if the contents of the disk are unknown, the core
// must stop, even if no save is due.
func TestSimStateThatCannotBeSaved(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.roles(t)
	n := s.nodes[slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.durable })]
	n.disk = nil
	n.core.Saved(errors.New("no space left on device"))
	s.run(s.now + group.SaveRetry + time.Second)
	if n.disk == nil {
		t.Error("the save is not retried")
	}
	err := mayPanic(func() error {
		n.core.Saved(fmt.Errorf("save: %w", disk.ErrUnknown))
		return nil
	})
	if !strings.Contains(fmt.Sprint(err), "must not go on") {
		t.Error("the core did not stop:", err)
	}
}

// A member answers heartbeats while it installs an index, and the leader keeps the log that it needs afterwards.
func TestSimHeartbeatsGoOnDuringAnInstall(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, n := s.roles(t)
	n.crash(true)
	installs, heartbeats := 0, 0
	n.swapTime = 4 * time.Second
	n.observe = func(rd *group.Ready) {
		if rd.Values != 0 {
			installs++
		}
	}
	n.boot(false)
	s.run(s.now + 2*time.Second)
	snapshot := n.m.State.Applied
	s.tap = func(f *simFrame) bool {
		if f.From == n.id && has(pb.MsgHeartbeatResp)(f) {
			heartbeats++
		}
		return true
	}
	s.outgrow(leader)
	if applied := n.m.State.Applied; snapshot == 0 || applied != snapshot || installs > 0 || heartbeats < 9 {
		t.Errorf("snapshot at %d, applied %d; %d installs have ended; %d heartbeats", snapshot, applied, installs, heartbeats)
	}
	s.run(s.now + 10*time.Second)
	if !s.whole() || installs != 1 {
		t.Errorf("after %d installs: %s", installs, s.describe())
	}
}
