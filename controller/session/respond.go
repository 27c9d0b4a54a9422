package session

import (
	"strconv"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// respond appends the response to an Op and counts it. The error of one key of a text read replaces
// the whole response of the command, because clients read no further after an error line.
func (s *Session) respond(r *protocol.Request, res *attune.Result) {
	if res.Err != nil && shard.OnlyReads(&r.Op) {
		res.Err = failure.OfRead(res.Err)
	}
	if s.client.http && res.Status == attune.Hit && res.Item.Stale {
		// An HTTP client gets no lease to replace an invalidated item, and would take it for a valid one.
		*res = attune.Result{Status: attune.Miss}
	}
	if res.Status == attune.Failed {
		s.ticket.Fail()
		s.dispatch.noteFailure(&r.Op, res.Err)
		s.haltMixedRound(&r.Op)
	}
	s.tally.op(r, res)
	if s.probe.On() {
		s.observe(&r.Op, res)
	}
	if s.logs {
		s.keylog.Command(r, res, s.connection, s.exec.Now)
	}
	if s.exec.Call.Trace != nil && !s.client.operator && s.unanswered <= 1 {
		s.sampler.traced(res)
	}
	if s.owesError || isError(res) {
		s.applyFailureRule(r, res)
	}
	if r.OfRead() {
		if s.failed {
			return
		}
		s.failed = res.Status == attune.Failed
		if s.failed {
			s.out.undo(s.reply)
		}
	}
	if r.Op.Verb == attune.Get && res.Status == attune.Hit && !res.Won {
		// A read that cannot win the lease, such as a read by a read-only user, still reports staleness and the lease.
		res.Stale, res.Taken = res.Stale || res.Item.Stale, res.Item.Leased
	}
	if r.Hint != nil || res.Stale {
		s.annotate(r, res)
	}
	if r.AsksAge() {
		r.Lasting = s.isLasting(&r.Op.Key)
	}
	buf, value := r.AppendHead(s.out.buf, res, s.exec.Now)
	r.Op.Value, res.Item.Value = nil, nil // Large values must not stay referenced after the backend releases them
	if value == nil {
		s.out.grew(buf)
		return
	}
	if len(value) < kvadapter.Large {
		s.out.grew(r.AppendTail(append(buf, value...)))
		return
	}
	s.out.grew(buf)
	s.out.refer(value)
	sh := s.dispatch.gate.Table().Route(&r.Op.Key)
	s.out.copied = sh == nil || sh.Remote || !shard.IsRead(&r.Op)
	s.out.grew(r.AppendTail(s.out.buf))
}

// isLasting reports whether the keyspace of a key has eviction=none.
func (s *Session) isLasting(key *attune.Key) bool {
	routes := s.dispatch.gate.Table()
	return s.conf.IsLasting(routes.Keyspace(routes.Number(key)))
}

// annotate adds attune's own flags to a response: X on a stale miss, and the age of the replica if requested.
func (s *Session) annotate(r *protocol.Request, res *attune.Result) {
	if res.Stale && res.Status == attune.Miss {
		r.Extra = []byte(" X")
	}
	if s.client.rule(r).WantsAge {
		r.Extra = strconv.AppendInt(append(r.Extra, " Page="...), shard.AgeOf(res), 10)
	}
}

// haltMixedRound is called when op has failed. The later commands of a mixed round may depend on it, or on its debt, so they are skipped.
func (s *Session) haltMixedRound(op *attune.Op) {
	if op.Numbered() && s.numbering.Mixed && !s.numbering.Repeat {
		s.exec.Call.Session.Halted = true
	}
}
