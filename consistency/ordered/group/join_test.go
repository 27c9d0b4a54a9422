package group_test

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/consistency/ordered/relay"
)

// A member may request its removal from one leader, be removed by another, and rejoin. The first
// leader must not remove it again when it is re-elected.
func TestSimFormerLeaderDropsMembershipRequests(t *testing.T) {
	s := newSim(t, 1, broken{})
	first, second := s.roles(t)
	transfer := func(from, to *simNode) {
		_, _, err := from.core.Transfer(to.name())
		s.must(err)
		from.turn()
		s.run(s.now + 2*time.Second)
		if !to.leads() || !s.led() {
			t.Fatal("no leader transfer: " + s.describe())
		}
	}
	first.core.Remove(second.id)
	first.core.Admit(1<<40, 1<<40, "n9")
	transfer(first, second)
	first.core.Remove(second.id) // arrives too late
	transfer(second, first)
	if members := first.m.State.Members; len(members) != 3 || members[second.id] == "" {
		t.Errorf("members %v", members)
	}
}

// The confirmation of a removal may reach the next process of a member. That one asks to be admitted, as it does if
// the confirmation is lost.
func TestSimMemberWithoutALeaderIgnoresAnOldConfirmation(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, other := s.roles(t)
	s.isolate(other) // until it knows no leader, as after a restart
	s.run(s.now + 3*time.Second)
	other.core.Step(relay.Frame{From: leader.id, Kind: group.FrameLeft})
	s.run(s.now + time.Second)
	if !other.core.Serving() {
		t.Error("it takes itself for removed: " + s.describe())
	}
}

// Raft forgets which followers are active whenever it checks its quorum. A transfer of leadership
// needs an active one, and must be possible then, too.
func TestSimFollowersStayActiveAtAQuorumCheck(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, _ := s.roles(t)
	for end := s.now + 3*time.Second; s.now < end; {
		s.run(s.now + 50*time.Microsecond)
		for _, m := range leader.core.Status().Members {
			if !m.Active {
				t.Fatalf("%s counts as inactive at %v", m.Name, s.now)
			}
		}
	}
}

// A new cluster may be forced during a membership change, even one that removes the survivor.
func TestSimForceInTheMiddleOfAChange(t *testing.T) {
	for name, change := range map[string]*pb.ConfChangeV2{
		"add a learner": {Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeAddLearnerNode.Enum(), NodeId: new(uint64(77))}}},
		"swap two": {Changes: []*pb.ConfChangeSingle{
			{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(uint64(77))}, {Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(2))},
		}},
		"remove the survivor": {Changes: []*pb.ConfChangeSingle{{Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(1))}}},
		"replace the survivor": {Changes: []*pb.ConfChangeSingle{
			{Type: pb.ConfChangeAddNode.Enum(), NodeId: new(uint64(77))}, {Type: pb.ConfChangeRemoveNode.Enum(), NodeId: new(uint64(1))},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSim(t, 1, broken{})
			s.run(10 * time.Second)
			n := s.nodes[0]
			if !s.whole() || n.id != 1 {
				t.Fatal(s.describe())
			}
			for _, o := range s.nodes[1:] {
				o.crash(false)
			}
			s.run(s.now + 5*time.Second)
			c := n.core
			data, err := proto.Marshal(change)
			if err != nil {
				t.Fatal(err)
			}
			last, _ := n.store.LastIndex()
			hs, _, _ := n.store.InitialState()
			// The change is in the local log; whether it was committed is unknown.
			e := &pb.Entry{Type: pb.EntryConfChangeV2.Enum(), Term: hs.Term, Index: new(last + 1), Data: data}
			if err := n.store.Save(hs, []*pb.Entry{e}); err != nil {
				t.Fatal(err)
			}
			n.post(func() {
				if err := errors.Join(c.MayForce(), c.Force()); err != nil {
					t.Error(err)
				}
			})
			s.run(s.now + 5*time.Second)
			var out *simOutput
			n.do(simInput{verb: attune.Set, key: "k", value: "v"}, func(o simOutput) { out = &o })
			s.run(s.now + time.Second)
			if out == nil || out.status != attune.Stored {
				t.Errorf("a write returned %+v: %s", out, s.describe())
			}
			if len(n.m.State.Members) != 1 || len(n.conf().GetVoters()) != 1 || !n.votes() || len(n.conf().GetLearners()) > 0 || !c.Serving() {
				t.Errorf("members %v: %s", n.m.State.Members, s.describe())
			}
			if !n.durable {
				return
			}
			digest := n.rep.Index.Digest()
			n.crash(false)
			n.restart()
			s.run(s.now + 5*time.Second)
			if !n.leads() || n.rep.Index.Digest() != digest || len(n.m.State.Members) != 1 {
				t.Errorf("after a restart: %v, %s", n.m.State.Members, s.describe())
			}
		})
	}
}

// A cluster that expects more controllers than can vote is bootstrapped, too.
func TestSimMoreExpectedThanVoters(t *testing.T) {
	s := newSimOf(t, 1, group.MaxVoters+2, broken{})
	s.run(time.Minute)
	for _, n := range s.nodes {
		if !n.core.Serving() || len(n.conf().GetVoters()) != group.MaxVoters {
			t.Fatal(s.describe())
		}
	}
}
