package ordered

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protodelim"

	"github.com/attunekv/attune"
)

// A member that restarts with its log keeps its id. A late response to its previous process has an
// old read index, which must not be used for a read of the new one.
func TestSimResponseToAPreviousProcessIsIgnored(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	var n *simNode
	for _, o := range s.nodes {
		if o.remembers() && !o.core.leads() {
			n = o
		}
	}
	if n == nil {
		t.Fatal(s.describe())
	}
	read := func(answered *bool) {
		n.do(simInput{read: true, key: "k0"}, func(out simOutput) { *answered = !out.unknown })
	}
	begun := n.core.reads.counter
	var first bool
	for range 5 {
		read(&first)
		s.run(s.now + time.Second/10)
	}
	last := n.core.reads.counter
	if !first || last == begun {
		t.Fatal("nothing was read")
	}
	n.crash(false)
	n.restart()
	for end := s.now + 5*time.Second; n.core.soft.Lead == raft.None; s.run(s.now + time.Second/100) {
		if s.now > end {
			t.Fatal(s.describe())
		}
	}
	for _, o := range s.nodes { // this read gets no response
		s.cut[[2]int{n.slot, o.slot}] = true
	}
	var second bool
	read(&second)
	s.run(s.now + time.Second/100)
	if n.core.reads.id == 0 {
		t.Fatal("no round is in flight")
	}
	for id := begun + 1; id <= last; id++ {
		ctx := binary.LittleEndian.AppendUint64(nil, n.id)
		n.core.readStates([]raft.ReadState{{Index: 1, RequestCtx: binary.LittleEndian.AppendUint64(ctx, id)}})
	}
	s.run(s.now + time.Second/100)
	if second {
		t.Error("the stale response was accepted")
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
	read := func(seen uint64) (call *attune.Call, answered *bool) {
		call, answered = &attune.Call{Deadline: time.Time{}.Add(s.now + time.Second)}, new(bool)
		call.Session.Seen, call.Done = seen, func() { *answered = true }
		n.in.calls = append(n.in.calls, localCall{call: call, kind: kindAnchor, deadline: s.now + time.Second})
		n.wake(0)
		return call, answered
	}
	old, known := read(n.core.st.applied)
	ahead, shown := read(n.core.st.applied + 10)
	s.run(s.now + anchorTimeout - 10*time.Millisecond)
	if *known || *shown {
		t.Error("served before a read index could have arrived")
	}
	s.run(s.now + 2*expireEvery + 10*time.Millisecond)
	if !*known || old.Err != nil || !old.Session.Anchored || n.core.unanchored.Load() != 2 {
		t.Errorf("answered %v: %v, %+v; %d are counted", *known, old.Err, old.Session, n.core.unanchored.Load())
	}
	if *shown {
		t.Error("served an older state than the connection has seen")
	}
	if s.run(s.now + time.Second); !*shown || !errors.Is(ahead.Err, errNoQuorum) {
		t.Errorf("answered %v: %v", *shown, ahead.Err)
	}
}

// A read joins the next round, never the one in flight, whose read index may predate the read.
func TestSimReadDoesNotJoinTheRoundInFlight(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	if !s.whole() {
		t.Fatal(s.describe())
	}
	for _, n := range s.nodes {
		c := n.core
		rounds := c.counts.rounds.Load()
		answered := 0
		read := func() { n.do(simInput{read: true, key: "k0"}, func(simOutput) { answered++ }) }
		var in inbox
		for range 3 {
			read()
		}
		in, n.in = n.in, in
		c.turn(s.now, &in)
		first := c.reads.id
		read()
		read()
		in, n.in = n.in, inbox{}
		if c.turn(s.now, &in); c.reads.id != first || len(c.reads.asked) != 3 || len(c.reads.next) != 2 {
			t.Errorf("%s: round %d became %d, of %d and %d", n.name(), first, c.reads.id, len(c.reads.asked), len(c.reads.next))
		}
		s.run(s.now + time.Second)
		if got := c.counts.rounds.Load() - rounds; answered != 5 || got != 2 {
			t.Errorf("%s: %d answered by %d rounds", n.name(), answered, got)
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
		if s.run(s.now + 2*readRetry + tickEvery); !answered {
			t.Errorf("%s: not answered", n.name())
		}
	}
}

// Both ordered levels may be in one cluster: each member serves reads at its own.
func TestLevelsInOneCluster(t *testing.T) {
	g := newGroup(t, 3, false)
	seq := g.members[2]
	seq.close()
	seq.o.Sequential = true
	g.start(seq)
	a := g.members[0]
	for i := range 20 {
		value := string(rune('a' + i))
		for _, m := range []*member{a, seq} {
			m.do(m.op(attune.Set, "k", value+m.o.Name))
			for _, o := range g.members {
				o.want("k", value+m.o.Name)
			}
		}
	}
	// After the first read of a connection, its reads are local.
	rounds := seq.core.counts.rounds.Load()
	c := &attune.Call{Deadline: time.Now().Add(5 * time.Second)}
	for range 10 {
		if wait(c, seq.Barrier); c.Err != nil {
			t.Fatal(c.Err)
		}
	}
	if got := seq.core.counts.rounds.Load() - rounds; got != 1 {
		t.Errorf("ten reads of a connection took %d rounds", got)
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

	leader, follower = newSim(t, 1, broken{}).roles(t)
	term := leader.core.st.term
	for _, of := range []uint64{0, term - 1, term, term + 1} { // 0: a release that sends no term
		m := &message{Message: pb.Message{LogTerm: new(of)}}
		m.address(pb.MsgReadIndex, follower.id, leader.id)
		if got := leader.core.shortRound(m); got != (of == term) {
			t.Errorf("in term %d, a request of term %d is answered at once: %v", term, of, got)
		}
	}
}

// A leader that was replaced without knowing it gets no confirmation from a follower of the new one.
func TestSimADeposedLeaderCannotRead(t *testing.T) {
	s := newSim(t, 1, broken{})
	old, other := s.roles(t)
	old.core.nextTick += time.Hour // so it neither sends heartbeats nor steps down
	for _, o := range s.nodes {
		s.cut[[2]int{old.slot, o.slot}], s.cut[[2]int{o.slot, old.slot}] = true, true
	}
	s.run(s.now + 10*time.Second)
	var wrote, read simOutput
	other.do(simInput{verb: attune.Set, key: "k", value: "1"}, func(out simOutput) { wrote = out })
	s.run(s.now + time.Second)
	for _, o := range s.nodes {
		if o.paused = o != old && o.core.leads(); !o.paused && o != old {
			old.core.reads.quickest = o.id
		}
	}
	s.run(s.now + tickEvery) // frames in transit are lost
	clear(s.cut)
	if wrote.status != attune.Stored || !old.core.leads() {
		t.Fatalf("wrote %+v: %s", wrote, s.describe())
	}
	answered := false
	old.do(simInput{read: true, key: "k"}, func(out simOutput) { read, answered = out, true })
	if s.run(s.now + 2*opTimeout); !answered || !read.refused && read.status == attune.Miss {
		t.Errorf("answered: %v, with %+v", answered, read)
	}
}

// The Raft of a release without short rounds responds to their messages.
func TestSimRaftAnswersShortRounds(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, follower := s.roles(t)
	for _, pair := range [][2]*simNode{{leader, follower}, {follower, leader}} {
		from, to := pair[0].core, pair[1].core
		answered := false
		from.reads.quickest = to.id
		from.accept(localCall{kind: kindBarrier, call: &attune.Call{Done: func() { answered = true }}})
		from.moveReads()
		from.reads.issued += time.Hour // it is not repeated
		var m pb.Message
		if err := protodelim.UnmarshalFrom(bytes.NewReader(from.out[0].body), &m); err != nil {
			t.Fatal(err)
		}
		from.out = nil
		if err := to.raft.Step(&m); err != nil {
			t.Fatal(err)
		}
		if s.run(s.now + time.Second); !answered {
			t.Errorf("no answer to %v", m.GetType())
		}
	}
}
