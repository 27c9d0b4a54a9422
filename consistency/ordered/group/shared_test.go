package group_test

import (
	"slices"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// simGroup is a node as a [rounds.Group].
type simGroup struct{ n *simNode }

func (g simGroup) Confirmer() (peer, term uint64) { return g.n.core.Quorum().Confirmer() }

func (g simGroup) Confirm(peer, term uint64) (uint64, bool) {
	if g.n.s.broken.noConfirmer && g.n.m.State.Term != term {
		return 0, true
	}
	return g.n.core.Quorum().Confirm(peer, term)
}

func (g simGroup) Send(to uint64, kind byte, body []byte) bool {
	return g.n.Send(to, cluster.Control, kind, body)
}

func (g simGroup) Continue(calls []*attune.Call, term, index uint64) {
	for _, call := range calls {
		r := group.Request{Call: call, Kind: group.Barrier, Deadline: call.Deadline.Sub(time.Time{}), Term: term, Index: index}
		g.n.post(func() { g.n.core.Submit(r) })
	}
}

// In a healthy group shared rounds confirm all reads, and a follower need not wait for the announcement of
// the commit.
func TestSimSharedRounds(t *testing.T) {
	s := newSim(t, 1, broken{sharded: true})
	leader, _ := s.roles(t)
	s.tap = func(f *simFrame) bool {
		return !slices.ContainsFunc(f.messages(), func(m *pb.Message) bool {
			return (m.GetType() == pb.MsgApp && len(m.Entries) == 0) || m.GetType() == pb.MsgHeartbeat
		})
	}
	for _, n := range s.nodes {
		var read simOutput
		leader.do(simInput{verb: attune.Set, key: "k", value: n.name()}, func(simOutput) {
			n.do(simInput{read: true, key: "k"}, func(out simOutput) { read = out })
		})
		s.run(s.now + 5*time.Millisecond)
		if read.value != n.name() || n.core.Status().Rounds != 0 {
			t.Errorf("%s read %+v, with %d rounds of its own", n.name(), read, n.core.Status().Rounds)
		}
	}
}

// A leader that was replaced without knowing it gets no confirmation.
func TestSimSharedRoundsOfADeposedLeader(t *testing.T) {
	for _, b := range []broken{{sharded: true}, {noConfirmer: true}} {
		s := newSim(t, 1, b)
		old, other := s.roles(t)
		old.frozen = s.now // so it neither sends heartbeats nor steps down
		s.isolate(old)
		s.run(s.now + 10*time.Second)
		s.ask(other, simInput{verb: attune.Set, key: "k", value: "1"})
		clear(s.cut)
		s.capture(func(f *simFrame) bool { return f.to == old && f.Kind != wire.FrameResponse })
		if stale := s.ask(old, simInput{read: true, key: "k"}).status == attune.Miss; stale != b.noConfirmer {
			t.Errorf("%+v: the read is stale: %v", b, stale)
		}
	}
}
