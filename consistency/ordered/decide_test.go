package ordered

import (
	"reflect"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
)

// A proposal of an earlier term that follows an entry of a later term will never be in the log. It
// must not stay in flight, or a re-elected leader could not propose any more.
func TestSimProposalsOfAnEarlierTermAreDecidedAgain(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	c := s.nodes[0].core
	if !c.leads() {
		t.Fatal(s.describe())
	}
	term := c.st.term
	var waiting []*request
	for i := range uint64(5) {
		r := &request{call: &attune.Call{Done: func() { t.Error("answered") }}, begun: true}
		waiting = append(waiting, r)
		c.lead.inflight = append(c.lead.inflight, &proposal{index: c.st.applied + 10 + i, term: term, waiters: []*request{r}})
	}
	c.completeProposals(&pb.Entry{Index: new(c.st.applied + 1), Term: new(term)})
	if len(c.lead.inflight) != 5 {
		t.Fatal("an entry of the same term resolved later proposals")
	}
	c.completeProposals(&pb.Entry{Index: new(c.st.applied + 2), Term: new(term + 1)})
	if len(c.lead.inflight) != 0 || len(c.writes) != len(waiting) {
		t.Fatalf("%d still in flight, %d queued", len(c.lead.inflight), len(c.writes))
	}
	for _, r := range waiting {
		if r.begun || r.done {
			t.Errorf("%+v", r)
		}
	}
}

// If another leader's entry takes the index of a proposal, the proposal must not be acknowledged.
func TestSimOverwrittenProposalIsNotAcknowledged(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	c := s.nodes[0].core
	if !c.leads() {
		t.Fatal(s.describe())
	}
	r := &request{call: &attune.Call{Done: func() { t.Error("answered") }}, begun: true}
	at := c.st.applied + 1
	c.lead.inflight = []*proposal{{index: at, term: c.st.term, waiters: []*request{r}}}
	c.completeProposals(&pb.Entry{Index: new(at), Term: new(c.st.term + 1)})
	if r.done || r.begun || len(c.writes) != 1 || len(c.lead.inflight) != 0 {
		t.Errorf("%+v, %d queued, %d in flight", r, len(c.writes), len(c.lead.inflight))
	}
}

// A new version exceeds all earlier ones, even those issued by a clock that was far ahead.
func TestVersionsGrowRegardlessOfTheClock(t *testing.T) {
	c := &core{}
	const now = epoch + 1000
	c.st.version = 1 << 60
	if v := c.nextVersion(now); v != 1<<60+1 {
		t.Errorf("%d after one that is applied", v)
	}
	c.st.version = 5
	if v := c.nextVersion(now); v != 1<<60+2 {
		t.Errorf("%d after one that was issued", v)
	}
	if v := (&core{}).nextVersion(now); v != 1000<<versionShift {
		t.Errorf("%d by the clock", v)
	}
}

// The leader discards the pending state of proposals that Raft dropped: a flush_all that is not in
// the log hides nothing.
func TestSimADroppedProposalLeavesNothingBehind(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	leader := s.nodes[0]
	c := leader.core
	if !s.whole() || !c.leads() {
		t.Fatal(s.describe())
	}
	for _, o := range s.nodes[1:] {
		o.paused = true
	}
	c.raft.TransferLeader(s.nodes[1].id) // Raft drops what is proposed meanwhile
	call := &attune.Call{Ops: []attune.Op{{Verb: attune.Flush}, {Verb: attune.Flush, Key: attune.Key{Text: []byte("k")}}}, Res: make([]attune.Result, 2), Done: func() {}}
	leader.in.calls = append(leader.in.calls, localCall{call: call})
	was := c.lead.pendingFlushes
	leader.turn()
	if len(c.writes) != 1 || !reflect.DeepEqual(c.lead.pendingFlushes, was) || len(c.lead.inflight) != 0 {
		t.Errorf("%d queued, pending flushes %+v, want %+v, %d in flight", len(c.writes), c.lead.pendingFlushes, was, len(c.lead.inflight))
	}
}
