package ordered

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
)

// A fetched index that the log has made redundant is as large as the replica's own: it must not be
// kept until the next snapshot, which may never come.
func TestSimUnusedFetchedIndexIsReleased(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	leader := s.nodes[0].core.soft.Lead
	for _, n := range s.nodes {
		c := n.core
		if c.id == leader {
			continue
		}
		if !c.serving() {
			t.Fatal(s.describe())
		}
		snap := c.snapshotOf(1)
		m := &pb.Message{
			Type: pb.MsgSnap.Enum(), From: new(leader), To: new(c.id),
			Term: new(c.raft.BasicStatus().GetTerm()), Snapshot: snap,
		}
		n.post(func() { c.indexFetched(m, nil, nil) })
		s.run(s.now + time.Second)
		if c.snaps.prepared != nil {
			t.Errorf("%s keeps an index of entry %d, and has applied %d", n.name(), c.snaps.prepared.index, c.st.applied)
		}
	}
}

// If a snapshot replaces one whose values are still in transit, these do not complete the replica: it
// would become a voter with values missing.
func TestSimValuesOfAReplacedSnapshotAreNotCounted(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	c := s.nodes[1].core
	if c.snaps.installed == 0 || !c.snaps.hydrated {
		t.Fatal(s.describe())
	}
	former := c.snaps.installed
	c.snaps.installed, c.snaps.hydrated = former+10, false
	if c.valuesReceived(former); c.snaps.hydrated {
		t.Error("the replica counts as complete")
	}
	if c.valuesReceived(former + 10); !c.snaps.hydrated {
		t.Error("the replica does not count as complete")
	}
}

// A new member that has the index but not the values neither serves nor votes.
func TestSimAMemberWithoutItsValuesIsNoVoter(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	if !s.whole() {
		t.Fatal(s.describe())
	}
	n := s.nodes[2]
	n.crash(true)
	n.starved = true
	n.boot(false)
	s.run(s.now + 10*time.Second)
	c := n.core
	if c.snaps.installed == 0 || c.voter(c.id) || c.serving() {
		t.Fatalf("installed %d, voter %v, serving %v: %s", c.snaps.installed, c.voter(c.id), c.serving(), s.describe())
	}
	call := &attune.Call{Deadline: time.Time{}.Add(s.now + time.Second), Done: func() {}}
	n.in.calls = append(n.in.calls, localCall{call: call, kind: kindBarrier, deadline: s.now + time.Second})
	if n.turn(); !errors.Is(call.Err, errNotReady) {
		t.Errorf("a read returned %v", call.Err)
	}
	n.starved = false
	if s.run(s.now + 5*time.Second); !s.whole() {
		t.Error("not promoted to voter: " + s.describe())
	}
}

// A snapshot may include earlier local proposals: they must not be executed again.
func TestSimProposalsBehindASnapshotAreUnknown(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	if !s.whole() {
		t.Fatal(s.describe())
	}
	n, c := s.nodes[1], s.nodes[1].core
	indexSnap, err := s.nodes[0].rep.IndexSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	var index bytes.Buffer
	if _, err := indexSnap.WriteTo(&index); err != nil {
		t.Fatal(err)
	}
	indexSnap.Close()
	prepared, err := n.rep.Prepare(&index)
	if err != nil {
		t.Fatal(err)
	}
	call := &attune.Call{Res: make([]attune.Result, 1), Done: func() {}}
	r := &request{call: call, res: call.Res, begun: true}
	c.lead.inflight = []*proposal{{index: c.st.applied + 3, term: c.st.term, waiters: []*request{r}}}
	snap := c.snapshotOf(1)
	snap.Metadata.Index = new(c.st.applied + 5)
	c.snaps.prepared = &preparedIndex{index: c.st.applied + 5, header: snap.GetData()[8:], indexSnap: prepared}
	if c.install(snap); !r.done || !errors.Is(call.Err, errUnknown) || len(c.writes) != 0 || len(c.lead.inflight) != 0 {
		t.Errorf("answered %v with %v, %d writes queued", r.done, call.Err, len(c.writes))
	}
}

// While a follower fetches a snapshot, the log after it is retained, or the follower would need one
// snapshot after another.
func TestSimTheLogAfterASnapshotIsKept(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	n := s.nodes[0]
	c := n.core
	if !s.whole() || !c.leads() {
		t.Fatal(s.describe())
	}
	c.snaps.saving = false
	if _, err := c.snapshot(); err != nil {
		t.Fatal(err)
	}
	at := c.snaps.open.index
	write := func() {
		for range 100 {
			n.do(simInput{verb: attune.Set, key: "k0", value: strings.Repeat("v", 200)}, func(simOutput) {})
			s.run(s.now + 10*time.Millisecond)
		}
	}
	if write(); c.store.Bytes() < 2*c.logBudget {
		t.Fatalf("%d bytes of log are too few for this test", c.store.Bytes())
	}
	if first, _ := c.store.FirstIndex(); first > at+1 {
		t.Errorf("the snapshot is at %d, and the log begins at %d", at, first)
	}
	// A snapshot that no follower fetches times out.
	s.run(s.now + snapshotTimeout)
	if write(); c.store.Bytes() > 2*c.logBudget || c.snaps.open.indexSnap != nil {
		t.Errorf("%d bytes of log are kept, and a snapshot: %v", c.store.Bytes(), c.snaps.open.indexSnap != nil)
	}
}
