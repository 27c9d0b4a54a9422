package ordered

import (
	"bytes"
	"encoding/binary"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/forward"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// narrow is an env with a bounded send queue for each peer.
type narrow struct {
	env
	room int
	sent map[uint64][][]byte
}

func (*narrow) announced(uint64) string { return "" }

func (n *narrow) send(to uint64, _ cluster.Class, _ byte, body []byte) bool {
	waiting := 0
	for _, b := range n.sent[to] {
		waiting += len(b)
	}
	if waiting > 0 && waiting+len(body) > n.room {
		return false
	}
	n.sent[to] = append(n.sent[to], body)
	return true
}

// awaiting is a controller with forwarded requests in flight.
func awaiting(to uint64, requests uint64) *forward.Sender[uint64] {
	s := forward.NewSender[uint64](0)
	for id := range requests {
		s.Sent(to, id, 0, id, 0)
	}
	return &s
}

// The responses of one turn may exceed a frame, or the send queue: none is lost.
func TestLargeAnswersGoInPieces(t *testing.T) {
	value := bytes.Repeat([]byte("v"), 400<<10)
	w := &narrow{room: 8 << 20, sent: make(map[uint64][][]byte)}
	c := &core{env: w}
	const leader, follower, n = 1, 2, 100
	for id := range uint64(n) {
		c.answer(&request{from: follower, id: id, res: []attune.Result{{Status: attune.Hit, Item: attune.Item{Value: value, Size: len(value)}}}}, 7, outcomeDone)
	}
	s := awaiting(leader, n)
	for range 10 {
		c.flushOut()
		for _, body := range w.sent[follower] {
			if len(body) > answerBytes+len(value)+100 {
				t.Errorf("a frame of %d bytes", len(body))
			}
			for id, a := range s.Answers(leader, body) {
				res := make([]attune.Result, 1)
				if a.Outcome != outcomeDone || a.Position != 7 || codec.DecodeResults(a.Body, res) != nil || !bytes.Equal(res[0].Item.Value, value) {
					t.Fatalf("answer %d cannot be read", id)
				}
			}
		}
		clear(w.sent) // they have arrived
	}
	if left := s.Len(leader); left != 0 || c.receiver.Late() {
		t.Errorf("%d of %d answers are missing", left, n)
	}
}

// A controller that receives "not the leader" retries elsewhere. So a request that is already in
// the log must never get that response, even from a stopping leader with so many responses that it
// sends them before the end of its turn.
func TestStoppingLeaderCausesNoDuplicateExecution(t *testing.T) {
	w := &narrow{room: 1 << 30, sent: make(map[uint64][][]byte)}
	c := &core{env: w}
	const n = answerBytes / 10
	p := new(proposal)
	for id := range uint64(n) {
		p.waiters = append(p.waiters, &request{from: 2, id: id, begun: true, res: make([]attune.Result, 1)})
	}
	c.lead.inflight = []*proposal{p}
	c.failAll(errClosed)
	c.flushOut()
	s := awaiting(1, n)
	for _, body := range w.sent[2] {
		for _, a := range s.Answers(1, body) {
			if a.Outcome != outcomeUnknown {
				t.Fatalf("a response has outcome %d", a.Outcome)
			}
		}
	}
	if left := s.Len(1); left != 0 {
		t.Errorf("%d of %d got no response", left, n)
	}
}

// Only a peer's last heartbeat of a turn is answered, unless it is of an older term: responses to
// the whole backlog of a returning member kept leaders busy for seconds.
func TestSimOneHeartbeatOfATurnIsAnswered(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	s.nodes[0].find(s.nodes[0].core.soft.Lead).core.handOver() // so that there was a term before
	s.run(s.now + time.Second)
	leader := s.nodes[0].core.soft.Lead
	if !s.whole() || leader == 0 {
		t.Fatal(s.describe())
	}
	var n *simNode
	for _, o := range s.nodes {
		if o.id != leader {
			n = o
		}
	}
	c := n.core
	w := &narrow{env: n, room: 1 << 20, sent: make(map[uint64][][]byte)}
	c.env = w
	term := c.raft.BasicStatus().GetTerm()
	position := func(i int) []byte { return binary.LittleEndian.AppendUint64(nil, uint64(i)) }
	for i := range 50 {
		m := &pb.Message{Type: pb.MsgHeartbeat.Enum(), From: new(leader), To: new(c.id), Term: new(term), Commit: new(uint64), Context: position(i)}
		if i == 49 {
			m.Term = new(term - 1)
		}
		c.raftInbox = append(c.raftInbox, m)
	}
	c.stepRaft()
	c.drive()
	c.flushOut()
	var answers []uint64
	for _, body := range w.sent[leader] {
		c.receiveRaft(&inFrame{from: c.id, body: body})
		for len(body) > 0 {
			size, used := binary.Uvarint(body)
			m := new(pb.Message)
			if err := proto.Unmarshal(body[used:used+int(size)], m); err != nil {
				t.Fatal(err)
			}
			if body = body[used+int(size):]; m.GetType() == pb.MsgHeartbeatResp {
				answers = append(answers, binary.LittleEndian.Uint64(m.GetContext()))
			}
		}
	}
	if !slices.Equal(answers, []uint64{48}) {
		t.Errorf("answered %v", answers)
	}
	if len(c.raftInbox) != 0 {
		t.Error("accepted a message for another member")
	}
}

// A leader does not execute a request after its deadline: the client has received "outcome
// unknown", and may have retried.
func TestSimAForwardedRequestEndsWithItsSender(t *testing.T) {
	s := newSim(t, 1, broken{})
	leader, n := s.roles(t)
	incr := func() *simOutput {
		out := new(simOutput)
		n.do(simInput{verb: attune.Incr, key: "k0"}, func(o simOutput) { *out = o })
		return out
	}
	n.do(simInput{verb: attune.Set, key: "k0", value: "1"}, func(simOutput) {})
	s.run(s.now + time.Second)
	leader.choked = true
	late := incr()
	s.run(s.now + 100*time.Millisecond)
	if len(leader.core.writes) != 1 {
		t.Fatalf("%d wait at the leader", len(leader.core.writes))
	}
	s.run(s.now + 2*opTimeout)
	if c := leader.core; !late.unknown && !late.refused || len(c.writes) != 0 || c.pending != 0 || len(c.timed) != 0 {
		t.Errorf("it was answered %+v; %d wait at the leader, %d with a deadline, %d pending", late, len(c.writes), len(c.timed), c.pending)
	}
	leader.choked = false
	s.run(s.now + time.Second)
	now := incr()
	s.run(s.now + time.Second)
	if now.number != 2 {
		t.Errorf("the next increment returned %+v", now)
	}
}

// The core may stall, on a disk or in a suspended process. A request whose deadline passed
// meanwhile is not executed, and its error reports that.
func TestSimExpiredRequestIsNotExecuted(t *testing.T) {
	s := newSim(t, 1, broken{})
	s.run(10 * time.Second)
	if !s.whole() {
		t.Fatal(s.describe())
	}
	key := attune.Key{Text: []byte("k0"), Hash: s.nodes[0].rep.Hash([]byte("k0"))}
	for _, n := range s.nodes {
		n.paused = true
		call := &attune.Call{Ops: []attune.Op{{Verb: attune.Set, Key: key}}, Res: make([]attune.Result, 1)}
		answered := false
		call.Done = func() { answered = true }
		n.in.calls = append(n.in.calls, localCall{call: call, deadline: s.now + 100*time.Millisecond})
		s.run(s.now + 150*time.Millisecond)
		n.paused = false
		if n.turn(); !answered || !refuses(call.Res[0].Err) {
			t.Errorf("%s: answered %v with %v", n.name(), answered, call.Res[0].Err)
		}
		s.run(s.now + 5*time.Second)
		if it := n.rep.Peek(key, false); it.Version != 0 {
			t.Errorf("%s: the request was executed: %+v", n.name(), it)
		}
	}
}

// An older release parses a trace announcement as a separate request. It rejects that one and
// accepts the next; the sender ignores the rejection.
func TestAnnouncedTraces(t *testing.T) {
	for _, old := range []bool{false, true} {
		w := &narrow{room: 8 << 20, sent: make(map[uint64][][]byte)}
		tr := attune.NewTrace("set", func(*attune.Trace) {})
		call := &attune.Call{Done: func() {}, Ops: []attune.Op{{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}}}, Res: make([]attune.Result, 1)}
		me := &core{env: w, id: 1, pending: 1, traces: 1, sender: forward.NewSender[*request](0)}
		r := &request{call: call, ops: call.Ops, res: call.Res, trace: tr}
		frame, id := me.sender.Append(nil, 0, byte(r.kind), 0, r.spanOf(), r.encode)
		r.id = id
		frame, _ = me.sender.Append(frame, 0, byte(r.kind), 0, attune.SpanContext{}, r.encode) // one that is not traced
		me.sender.Sent(2, r.id, 0, r, 0)
		if old {
			const clockRecord = 8 + 1 + 4 + 4 + 8
			frame[clockRecord+8] = 200 // an unknown kind, as that of traces is to an older release
		}
		backend, err := kvadapter.Open("embedded")
		if err != nil {
			t.Fatal(err)
		}
		defer backend.Close()
		var begun []attune.SpanContext
		var remote *attune.Trace
		leader := &core{env: w, id: 2, replica: replica.Open(replica.Options{Backend: backend, Gen: 1, Seed: 1}), st: state{formed: true}}
		leader.soft.RaftState = raft.StateLeader
		leader.traceOf = func(s attune.SpanContext, ops []attune.Op) *attune.Trace {
			begun = append(begun, s)
			remote = attune.NewTrace("forwarded", func(*attune.Trace) {})
			return remote
		}
		leader.receive(&inFrame{from: 1, kind: frameForward, body: frame})
		if len(leader.writes) != 2 || leader.writes[0].id != 2 || leader.writes[1].id != 3 || leader.writes[1].trace != nil {
			t.Fatalf("old %v: %d requests accepted", old, len(leader.writes))
		}
		if old != (len(begun) == 0) || !old && (begun[0].Trace != tr.ID.Trace || begun[0].Span != r.sent) {
			t.Errorf("old %v: traced under %v, want %v of %v", old, begun, r.sent, tr.ID)
		}
		for _, q := range slices.Clone(leader.writes) {
			leader.finish(q, 5, nil)
		}
		if leader.traces != 0 || leader.pending != 0 {
			t.Errorf("old %v: %d traces, %d requests are left", old, leader.traces, leader.pending)
		}
		leader.flushOut()
		for _, body := range w.sent[1] {
			me.receive(&inFrame{from: 2, kind: frameAnswer, body: body})
		}
		if !r.done || call.Err != nil || me.traces != 0 || me.pending != 0 {
			t.Errorf("old %v: answered %v, %v; %d traces, %d requests are left", old, r.done, call.Err, me.traces, me.pending)
		}
	}
}

// A request that arrives after its client timed out is not executed, although its frame has time
// left. If the sender's log clock is merely behind, the request is resent.
func TestRequestDelayedInTransit(t *testing.T) {
	w := &narrow{room: 8 << 20, sent: make(map[uint64][][]byte)}
	backend, err := kvadapter.Open("embedded")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	const since = 1_700_000_000_000
	me := &core{env: w, id: 1, sender: forward.NewSender[*request](0), now: time.Minute, pace: logClock{time: since, mono: 60_000}}
	me.soft.Lead = 2
	if me.raft, err = raft.NewRawNode(&raft.Config{ID: 1, ElectionTick: 2, HeartbeatTick: 1, Storage: raft.NewMemoryStorage(), MaxInflightMsgs: 1}); err != nil {
		t.Fatal(err)
	}
	leader := &core{env: w, id: 2, replica: replica.Open(replica.Options{Backend: backend, Gen: 1, Seed: 1}), st: state{formed: true}, pace: logClock{time: since}}
	leader.soft.RaftState = raft.StateLeader
	send := func(late time.Duration) (taken int) {
		t.Helper()
		call := &attune.Call{Done: func() {}, Ops: []attune.Op{{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}}}, Res: make([]attune.Result, 1)}
		me.writes = []*request{{call: call, ops: call.Ops, res: call.Res, deadline: me.now + time.Second}}
		me.pending++
		me.forward()
		me.now, leader.now = me.now+late, leader.now+late
		for _, body := range w.sent[2] {
			leader.receive(&inFrame{from: 1, kind: frameForward, body: body})
		}
		clear(w.sent)
		taken = len(leader.writes)
		leader.writes = nil
		leader.flushOut()
		for _, body := range w.sent[1] {
			me.receive(&inFrame{from: 2, kind: frameAnswer, body: body})
		}
		clear(w.sent)
		return taken
	}
	if n := send(900 * time.Millisecond); n != 1 {
		t.Errorf("%d timely requests accepted", n)
	}
	if n := send(1100 * time.Millisecond); n != 0 {
		t.Errorf("%d late requests accepted", n)
	}
	me.pace.time -= 3000
	if n := send(time.Millisecond); n != 0 || len(me.writes) != 1 {
		t.Errorf("with a slow clock: %d requests accepted, %d to be resent", n, len(me.writes))
	}
	if n := send(time.Millisecond); n != 1 {
		t.Errorf("%d requests are accepted from a peer that knows this clock, want 1", n)
	}
}
