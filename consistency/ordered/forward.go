package ordered

import (
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/forward"
	"github.com/attunekv/attune/consistency/repair"
)

// Kinds of frames between the members of a cluster.
const (
	frameRaft       byte = cluster.MinKind + iota // messages of Raft: each length and protobuf
	frameForward                                  // requests for the leader
	frameAnswer                                   // answers to these
	frameFull                                     // a learner has all data and requests promotion
	frameLeave                                    // a member requests its removal
	frameLeft                                     // the removal is done
	frameSnapFailed                               // a snapshot could not be fetched
	frameRelay                                    // a frame that a third member relays: see relay.go
	frameUnheard                                  // in a relayed frame: no direct frames arrive
	frameAsk                                      // queries the outcome of requests: see lost.go
)

// maxForward bounds a frame of requests, unless one request alone is larger.
const maxForward = 1 << 20

const (
	// answerBytes roughly bounds a frame of answers, unless one alone is larger.
	answerBytes = 1 << 20
	// lateEvery is the retry interval for answers that wait for space in a connection's send queue.
	lateEvery = 10 * time.Millisecond
)

// Outcomes of a forwarded request: the positions in outcomes.
const (
	outcomeDone byte = iota
	outcomeNotLeader
	outcomeBusy
	outcomeNotReady
	outcomeUnknown
	outcomeFull
	outcomeNoValue
	outcomeLate
)

var outcomes = [...]error{nil, errNotLeader, errBusy, errNotReady, errUnknown, errFull, errNoValue, errLate}

var errNotLeader = errors.New("asked a controller that does not lead")

func outcomeOf(err error) byte {
	for i, known := range outcomes {
		if errors.Is(err, known) {
			return byte(i)
		}
	}
	if errors.Is(err, errFetching) || errors.Is(err, errNoQuorum) || errors.Is(err, repair.ErrBehind) {
		return outcomeLate
	}
	return outcomeUnknown
}

// inFrame is a frame from a peer. The core references body only until it has responded.
type inFrame struct {
	from uint64
	kind byte
	body []byte
}

// receive takes a frame that came directly from a peer.
func (c *core) receive(f *inFrame) {
	p := c.path(f.from)
	p.unheard, p.silent = 0, 0
	if f.kind == frameRelay {
		c.receiveRelay(f)
		return
	}
	c.take(f)
}

// take handles a frame, relayed or not. A malformed one comes from another program or version: it
// is dropped, and counts as lost.
func (c *core) take(f *inFrame) {
	switch f.kind {
	case frameRaft:
		c.receiveRaft(f)
	case frameForward:
		c.receiveForward(f)
	case frameAnswer:
		c.receiveAnswer(f)
	case frameAsk:
		c.receiveAsk(f)
	case frameFull:
		c.memb.full[f.from] = c.now
	case frameLeave:
		if c.soft.RaftState == raft.StateLeader { // else it retries at the leader
			c.memb.leaves[f.from] = true
		}
	case frameLeft:
		c.memb.removed, c.memb.removedAt = true, c.now
	case frameSnapFailed:
		c.snapshotFailed(f.from)
	}
}

// forward sends waiting writes to the leader, in few frames. Those that were certainly not sent
// stay queued.
func (c *core) forward() {
	leader := c.soft.Lead
	if leader == raft.None || leader == c.id || c.path(leader).silent > unheardTicks {
		return // the outcome of requests sent now would be unknown
	}
	term, clock := c.raft.BasicStatus().GetTerm(), c.leaderTime()
	for len(c.writes) > 0 {
		body, n := make([]byte, 0, forwardSize(c.writes)), 0
		for n < len(c.writes) && len(body) < maxForward {
			r := c.writes[n]
			n++
			if r.done || c.tooLate(r) {
				continue
			}
			if r.call == nil {
				c.finish(r, 0, errNotLeader)
				continue
			}
			left := time.Duration(0)
			if r.deadline != 0 {
				left = r.deadline - c.now
			}
			body, r.id = c.sender.Append(body, clock, byte(r.kind), left, r.spanOf(), r.encode)
		}
		sent := len(body) == 0 || c.send(leader, cluster.Calls, frameForward, body)
		if !sent {
			return
		}
		for _, r := range c.writes[:n] {
			if !r.done {
				r.begun = true
				c.sender.Sent(leader, r.id, term, r, c.now)
				c.counts.forwards.Add(1)
				if r.trace != nil {
					r.trace.Left(r.sent, "forward", "sent to "+c.nameOf(leader)+", the leader")
				}
			}
		}
		c.writes = slices.Delete(c.writes, 0, n)
	}
}

// forwardSize estimates the size of the next frame of requests, so that it is allocated once.
func forwardSize(writes []*request) int {
	const head = 32 // of a frame, and of an op with its request
	size := head
	for _, r := range writes {
		for i := range r.ops {
			size += head + len(r.ops[i].Key.Text) + len(r.ops[i].Value)
		}
		if size >= maxForward {
			break
		}
	}
	return size
}

// encode appends the request's payload.
func (r *request) encode(buf []byte) []byte {
	if r.kind != kindEvict {
		return codec.AppendOps(buf, r.ops)
	}
	buf = binary.LittleEndian.AppendUint64(buf, r.lost.hash[0])
	buf = binary.LittleEndian.AppendUint64(buf, r.lost.hash[1])
	return binary.LittleEndian.AppendUint64(buf, uint64(r.lost.version))
}

// decode reads the request's payload.
func (c *core) decode(r *request, body []byte) (ok bool) {
	switch {
	case r.kind == kindEvict && len(body) == 24:
		r.lost.hash = attune.KeyHash{binary.LittleEndian.Uint64(body), binary.LittleEndian.Uint64(body[8:])}
		r.lost.version = attune.Version(binary.LittleEndian.Uint64(body[16:]))
		return true
	case r.kind != kindWrite:
		return false
	}
	ops, err := codec.DecodeOps(body, nil)
	if err != nil {
		return false
	}
	for i := range ops {
		if ops[i].Key.Text != nil {
			ops[i].Key.Hash = c.replica.Hash(ops[i].Key.Text)
		}
	}
	r.ops, r.res = ops, make([]attune.Result, len(ops))
	return true
}

// receiveForward receives a follower's requests.
func (c *core) receiveForward(f *inFrame) {
	clock := c.leaderTime()
	for in := range c.receiver.Requests(f.from, f.body, clock) {
		r := &request{from: f.from, id: in.Number, kind: requestKind(in.Kind)}
		switch {
		case in.Rejected:
			// If the follower still waits for one that is too late, its log clock is slow: it
			// receives the time, and sends the request again.
			c.answer(r, uint64(clock), outcomeNotLeader)
			continue
		case c.soft.RaftState != raft.StateLeader:
			c.answer(r, 0, outcomeNotLeader)
			continue
		case !c.decode(r, in.Body):
			c.answer(r, 0, outcomeNotReady)
			continue
		}
		c.pending++
		if in.Left > 0 {
			r.deadline = c.now + in.Left
			c.timed = append(c.timed, r)
		}
		if in.Span.Span != (attune.SpanID{}) && c.traceOf != nil {
			if r.trace = c.traceOf(in.Span, r.ops); r.trace != nil {
				c.traces++
			}
		}
		c.admit(r)
	}
}

// answer sends a follower the outcome of its request, at the end of this turn at the latest.
func (c *core) answer(r *request, index uint64, outcome byte) {
	to := c.outTo(r.from, cluster.Calls, frameAnswer)
	to.body = forward.AppendAnswer(slices.Grow(to.body, 128), r.id, outcome, index, func(buf []byte) []byte {
		if outcome == outcomeDone {
			buf = codec.AppendResults(buf, r.res)
		}
		return buf
	})
	r.ops, r.res = nil, nil
	if len(to.body) > answerBytes {
		c.sendOut(to)
	}
}

// receiveAnswer takes the leader's answers.
func (c *core) receiveAnswer(f *inFrame) {
	for r, a := range c.sender.Answers(f.from, f.body) {
		if r.done {
			continue
		}
		if r.trace != nil {
			r.trace.Back(r.sent, "answered by "+c.nameOf(f.from))
		}
		switch {
		case a.Outcome == outcomeNotLeader:
			if now := int64(a.Position); now > c.leaderTime() {
				c.pace.observe(now, c.mono())
			}
			c.again(r)
		case int(a.Outcome) >= len(outcomes), a.Outcome == outcomeDone && codec.DecodeResults(a.Body, r.res) != nil:
			c.fail(r, errUnknown)
		case a.Outcome != outcomeDone:
			c.fail(r, outcomes[a.Outcome])
		default:
			c.finish(r, a.Position, nil)
		}
	}
}

// peerDown is called when a connection to a peer broke.
func (c *core) peerDown(id uint64, class cluster.Class) {
	switch class {
	case cluster.Log:
		c.raft.ReportUnreachable(id)
	case cluster.Control:
		if c.relayTo(id) != 0 {
			return // already replaced by a relay
		}
		for _, r := range c.sender.TakeAll(id) {
			c.fail(r, errUnknown) // it may have been executed, and that process is gone
		}
		if id == c.soft.Lead && c.voter(c.id) {
			// The connections of a killed process break at once. If it was the leader, there is
			// no need to wait for an election timeout; if it is alive, the others reject the
			// pre-vote. Members begin after a random delay.
			if err := c.raft.ForgetLeader(); err == nil {
				c.campaignAt = c.now + time.Duration(c.env.nonce()%uint64(maxCampaignDelay))
			}
		}
	}
}

// maxCampaignDelay is how long a member that lost its leader's connection waits at most
// before it stands for election.
const maxCampaignDelay = 300 * time.Millisecond

// campaignEarly campaigns if the leader disconnected, and is not back.
func (c *core) campaignEarly() {
	if c.campaignAt == 0 || c.now < c.campaignAt {
		return
	}
	c.campaignAt = 0
	if c.soft.Lead == raft.None && c.voter(c.id) && !c.memb.leaving {
		_ = c.raft.Campaign() // on failure the election timeout applies
	}
}
