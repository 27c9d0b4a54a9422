package ordered

import (
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
)

// The steps of requests that are traced: those of this controller's clients, and, at
// the leader, those of others' that say so. Requests of one entry or round share what
// is noted, so it is looked for where they are kept together, and only while c.traces
// says that there are any.

// spanOf begins the leader's part of a traced request. It is zero if the leader need not trace it.
func (r *request) spanOf() (span attune.SpanContext) {
	if r.trace != nil {
		span = r.trace.NewSpan()
		if r.sent = span.Span; !r.trace.Kept() {
			span = attune.SpanContext{}
		}
	}
	return span
}

// endTrace ends the trace of a peer's request that is complete. That of a client's request is ended
// by the session.
func (c *core) endTrace(r *request, err error) {
	c.traces--
	if r.call == nil {
		why := ""
		if err != nil {
			why = err.Error()
		}
		r.trace.End(why)
	}
	r.trace = nil
}

// noteAll notes the end of a phase of those among reqs that are traced.
func noteAll(reqs []*request, phase, text string) {
	for _, r := range reqs {
		switch {
		case r.trace == nil:
		case phase == "":
			r.trace.Note(text)
		default:
			r.trace.Ended(phase, text)
		}
	}
}

// noteLogged notes what of the traced is in the log here.
func (c *core) noteLogged() {
	if c.traces == 0 {
		return
	}
	for _, p := range c.lead.inflight {
		if p.index != 0 && !p.noted {
			p.noted = true
			noteAll(p.waiters, "log", fmt.Sprintf("written to the log: entry %d", p.index))
		}
	}
}

// noteAck notes that a follower has the entries of the traced.
func (c *core) noteAck(m *pb.Message) {
	if c.traces == 0 || m.GetType() != pb.MsgAppResp || m.GetReject() {
		return
	}
	text := "in the log of " + c.nameOf(m.GetFrom())
	for _, p := range c.lead.inflight {
		if p.index != 0 && p.index <= m.GetIndex() {
			noteAll(p.waiters, "", text)
		}
	}
}

// noteCommitted notes that a quorum has the entries of the traced.
func (c *core) noteCommitted(entries []*pb.Entry) {
	if c.traces == 0 || len(entries) == 0 {
		return
	}
	for _, p := range c.lead.inflight {
		if p.index != 0 && p.index <= entries[len(entries)-1].GetIndex() {
			noteAll(p.waiters, "commit", "committed by a quorum")
		}
	}
}
