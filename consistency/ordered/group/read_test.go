package group_test

import (
	"errors"
	"io"
	"log"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// A member that restarts with its log keeps its id. A late response to its previous process has an
// old read index, which must not be used for a read of the new one.
func TestSimResponseToAPreviousProcessIsIgnored(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	var n *simNode
	for _, o := range s.nodes {
		if o.remembers() && !o.leads() {
			n = o
		}
	}
	if n == nil {
		t.Fatal(s.describe())
	}
	var responses []simFrame
	s.tap = func(f *simFrame) bool {
		if has(pb.MsgReadIndexResp)(f) {
			responses = append(responses, *f)
		}
		return true
	}
	for range 5 {
		s.want(n, "k", "")
	}
	n.crash(false)
	n.restart()
	s.run(s.now + 5*time.Second)
	if len(responses) != 5 || !s.led() {
		t.Fatalf("%d responses: %s", len(responses), s.describe())
	}
	s.isolate(n) // this read gets no response
	call := n.submit(group.Barrier, opTimeout)
	n.turn()
	for _, f := range responses {
		f.deliver()
	}
	s.run(s.now + time.Second/100)
	if call.Err != errPending || n.core.Status().Rounds != 1 {
		t.Errorf("after the stale responses: %v, %d rounds", call.Err, n.core.Status().Rounds)
	}
}

// A response that is as late as TCP makes it after two losses still anchors a connection.
func TestSimAnchorOutlastsLostPackets(t *testing.T) {
	s := newSim(t, 1, broken{})
	_, n := s.roles(t)
	s.isolate(n)
	call := n.submit(group.Anchor, time.Second)
	s.run(s.now + 450*time.Millisecond)
	clear(s.cut)
	s.run(s.now + 200*time.Millisecond)
	if counted := n.core.Status().Unanchored; call.Err != nil || counted != 0 {
		t.Errorf("answered %v; %d sessions are unanchored", call.Err, counted)
	}
}

// A leader that is known and silent delays the first read of a connection by 0.8 s at most, whatever op-timeout is.
func TestSimAnchorGivesUpOnASilentLeader(t *testing.T) {
	s := newSim(t, 1, broken{})
	_, n := s.roles(t)
	s.isolate(n)
	call := n.submit(group.Anchor, time.Minute)
	s.run(s.now + 800*time.Millisecond + 2*group.ExpireEvery)
	if counted := n.core.Status().Unanchored; call.Err != nil || counted != 1 {
		t.Errorf("answered %v; %d sessions are unanchored", call.Err, counted)
	}
}

// At sequential, the first read of a connection requests a read index. On a timeout it is served
// from the local replica and counted, but never from a state older than the connection has seen.
func TestSimUnanchoredConnectionReadsLocally(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	n := s.nodes[0]
	if !s.whole() {
		t.Fatal(s.describe())
	}
	for _, o := range s.nodes[1:] {
		o.crash(false)
	}
	s.run(s.now + 5*time.Second)
	old, ahead := n.submit(group.Anchor, time.Second), n.submit(group.Anchor, time.Second)
	old.Session.Seen, ahead.Session.Seen = n.m.State.Applied, n.m.State.Applied+10
	s.run(s.now + group.AnchorTimeout - 10*time.Millisecond)
	if old.Err != errPending || ahead.Err != errPending {
		t.Error("served before a read index could have arrived")
	}
	s.run(s.now + 2*group.ExpireEvery + 10*time.Millisecond)
	if counted := n.core.Status().Unanchored; old.Err != nil || !old.Session.Anchored || counted != 2 {
		t.Errorf("answered %v, %+v; %d are counted", old.Err, old.Session, counted)
	}
	if ahead.Err != errPending {
		t.Error("served an older state than the connection has seen")
	}
	s.run(s.now + time.Second)
	if !errors.Is(ahead.Err, group.ErrNoQuorum) {
		t.Errorf("answered %v", ahead.Err)
	}
}

// A read joins the next round, never the one in flight, whose read index may predate the read.
func TestSimReadDoesNotJoinTheRoundInFlight(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.roles(t)
	for _, n := range s.nodes {
		first, second := n.submit(group.Barrier, opTimeout), n.submit(group.Barrier, opTimeout)
		n.turn()
		late, later := n.submit(group.Barrier, opTimeout), n.submit(group.Barrier, opTimeout)
		n.turn()
		for end := s.now + time.Second; first.Err == errPending && s.now < end; {
			s.run(s.now + 10*time.Microsecond)
		}
		if first.Err != nil || second.Err != nil || late.Err != errPending || later.Err != errPending {
			t.Errorf("%s after one round: %v, %v, %v, %v", n.name(), first.Err, second.Err, late.Err, later.Err)
		}
		s.run(s.now + time.Second)
		if late.Err != nil || later.Err != nil || n.core.Status().Rounds != 2 {
			t.Errorf("%s after %d rounds: %v, %v", n.name(), n.core.Status().Rounds, late.Err, later.Err)
		}
	}
}

// A lost round is retried, and its reads complete.
func TestSimLostRoundIsRetried(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	if !s.whole() || !s.led() {
		t.Fatal(s.describe())
	}
	for _, n := range s.nodes {
		for _, o := range s.nodes {
			s.cut[[2]int{n.slot, o.slot}] = true
		}
		answered := false
		n.do(simInput{read: true, key: "k0"}, func(out simOutput) { answered = out.status == attune.Miss })
		s.run(s.now + 50*time.Millisecond)
		clear(s.cut)
		s.run(s.now + 2*group.ReadRetry + group.TickEvery)
		if !answered {
			t.Errorf("%s: not answered", n.name())
		}
	}
}

// A leader and one follower are cut off, and the others elect a leader and write. Of five, the request of
// that follower for a read index proves nothing; nor does one of another term, of three.
func TestSimARequestProvesOnlyAQuorumOfTwo(t *testing.T) {
	s := newSimOf(t, 1, 5, broken{})
	leader, follower := s.roles(t)
	leader.do(simInput{verb: attune.Set, key: "k", value: "1"}, func(simOutput) {})
	s.run(s.now + time.Second)
	var other *simNode
	for _, o := range s.nodes {
		for _, n := range []*simNode{leader, follower} {
			if o != leader && o != follower {
				other, n.paused, s.cut[[2]int{n.slot, o.slot}], s.cut[[2]int{o.slot, n.slot}] = o, true, true, true
			}
		}
	}
	s.run(s.now + 10*time.Second)
	var wrote, read simOutput
	other.do(simInput{verb: attune.Set, key: "k", value: "2"}, func(out simOutput) { wrote = out })
	s.run(s.now + time.Second)
	leader.paused, follower.paused = false, false
	follower.do(simInput{read: true, key: "k"}, func(out simOutput) { read = out })
	s.run(s.now + 2*opTimeout)
	if wrote.status != attune.Stored || !read.refused {
		t.Errorf("the majority wrote %+v, and then the minority read %+v", wrote, read)
	}

	s = newSim(t, 1, broken{})
	leader, follower = s.roles(t)
	term := leader.m.State.Term
	for _, of := range []uint64{0, term - 1, term, term + 1} { // 0: a release that sends no term
		answers := s.capture(has(pb.MsgReadIndexResp))
		leader.receive(&pb.Message{Type: pb.MsgReadIndex.Enum(), From: new(follower.id), To: new(leader.id), LogTerm: new(of), Entries: []*pb.Entry{{Data: []byte{byte(of)}}}})
		if got := len(*answers) > 0; got != (of == term) {
			t.Errorf("in term %d, a request of term %d is answered at once: %v", term, of, got)
		}
		// Otherwise Raft takes it, as in a release without short rounds, and ignores the term.
		s.run(s.now + time.Second)
		if len(*answers) != 1 {
			t.Errorf("%d answers to a request of term %d", len(*answers), of)
		}
	}
}

// A leader that was replaced without knowing it gets no confirmation from a follower of the new one.
func TestSimADeposedLeaderCannotRead(t *testing.T) {
	s := newSim(t, 1, broken{})
	old, other := s.roles(t)
	old.frozen = s.now // so it neither sends heartbeats nor steps down
	s.run(s.now + time.Millisecond)
	s.isolate(old)
	s.run(s.now + 10*time.Second)
	wrote := s.ask(other, simInput{verb: attune.Set, key: "k", value: "1"})
	clear(s.cut)
	asked := 0
	s.tap = func(f *simFrame) bool {
		if f.From == old.id && has(pb.MsgHeartbeat)(f) {
			asked++
		}
		return f.to != old || has(pb.MsgHeartbeatResp)(f) // nothing tells it of the new term
	}
	call := old.submit(group.Barrier, opTimeout)
	s.run(s.now + 2*opTimeout)
	if wrote.status != attune.Stored || !old.leads() || asked != 1 {
		t.Fatalf("wrote %+v, and %d followers were asked: %s", wrote, asked, s.describe())
	}
	if call.Err != errPending {
		t.Errorf("answered with %v", call.Err)
	}
}

// The Raft of a follower without short rounds responds to the leader's.
func TestSimRaftAnswersShortRounds(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, _ := s.roles(t)
	leader.frozen = s.now // the round is not repeated
	s.run(s.now + time.Millisecond)
	sent := s.capture(has(pb.MsgHeartbeat))
	call := leader.submit(group.Barrier, opTimeout)
	leader.turn()
	if len(*sent) != 1 {
		t.Fatalf("%d followers were asked", len(*sent))
	}
	f := (*sent)[0]
	plain, err := raft.NewRawNode(&raft.Config{
		ID: f.to.id, ElectionTick: 2, HeartbeatTick: 1, Storage: f.to.store, Applied: f.to.m.State.Applied, MaxInflightMsgs: 1,
		Logger: &raft.DefaultLogger{Logger: log.New(io.Discard, "", 0)},
	})
	s.must(err)
	s.must(plain.Step(f.messages()[0]))
	leader.receive(plain.Ready().Messages...)
	if call.Err != nil {
		t.Errorf("answered with %v", call.Err)
	}
}
