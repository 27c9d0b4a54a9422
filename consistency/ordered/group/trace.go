package group

import (
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune"
)

// This file traces requests: those of local clients and, on the leader, forwarded requests that carry a span. The
// requests of one entry or round share their steps, so steps are recorded per entry or round, and only while some
// request is traced.

// spanOf begins the leader's span of a traced request. The result is zero if the leader need not trace the request.
func (r *request) spanOf() (span attune.SpanContext) {
	if r.trace != nil {
		span = r.trace.NewSpan()
		r.sent = span.Span
		if !r.trace.Kept() {
			span = attune.SpanContext{}
		}
	}
	return span
}

// endTrace ends the trace of a completed request from a peer. The session ends the trace of a client's request.
func (r *request) endTrace(err error) {
	if r.Call == nil {
		why := ""
		if err != nil {
			why = err.Error()
		}
		r.trace.End(why)
	}
	r.trace = nil
}

// noteAll records the end of a phase, or a plain note if phase is empty, in each request of reqs that is traced.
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

// noteLogged traces the append to the local log.
func (c *Core) noteLogged() {
	if c.open.traced == 0 {
		return
	}
	for _, p := range c.inflight {
		if p.index != 0 && !p.noted {
			p.noted = true
			noteAll(p.waiters, "log", fmt.Sprintf("written to the log: entry %d", p.index))
		}
	}
}

// noteAck traces a follower's acknowledgement.
func (c *Core) noteAck(m *pb.Message) {
	if c.open.traced == 0 || m.GetType() != pb.MsgAppResp || m.GetReject() {
		return
	}
	text := "in the log of " + c.nameOf(m.GetFrom())
	for _, p := range c.inflight {
		if p.index != 0 && p.index <= m.GetIndex() {
			noteAll(p.waiters, "", text)
		}
	}
}

// noteCommitted traces the commit by a quorum.
func (c *Core) noteCommitted(entries []*pb.Entry) {
	if c.open.traced == 0 || len(entries) == 0 {
		return
	}
	for _, p := range c.inflight {
		if p.index != 0 && p.index <= entries[len(entries)-1].GetIndex() {
			noteAll(p.waiters, "commit", "committed by a quorum")
		}
	}
}
