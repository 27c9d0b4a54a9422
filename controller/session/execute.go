package session

import (
	"cmp"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

// run executes the batch, and appends the responses in order.
func (s *Session) run() Want {
	if s.n == 0 {
		return WantInput
	}
	s.exec.Scratch = &s.work.Scratch
	if !s.answersEarlierWrites() {
		s.exec.Now = s.dispatch.current().Engine.Now() // the clock may have advanced during an asynchronous barrier
	}
	if s.probe.On() {
		s.probe.Begin(s.currentOp())
	}
	for s.next < s.n {
		if s.mustWrite() {
			return WantOutput
		}
		if s.next%shard.BatchSize == 0 && s.severalOpsLeft() {
			s.prefetch()
		}
		r := &s.work.batch[s.next]
		if s.owesReset() && !r.NoReply() {
			return s.resetForEarlierWrite()
		}
		if s.owesError && s.wouldHideError(r) {
			return WantClose
		}
		if r.First {
			s.reply = s.out.mark()
		}
		if s.mustReenter(r) && !s.enterWrites() {
			return WantAnswer
		}
		passes := s.bypassesCluster(r)
		if r.Kind == protocol.Op && !passes && s.mustDispatch() {
			s.pending = s.dispatch.next()
			if s.pending != waitNothing {
				return WantAnswer
			}
		}
		switch {
		case s.failed && r.OfRead() && s.unanswered == 0:
			// An earlier key of this read has failed, and its error replaces the responses for the other keys.
			s.work.old.skipPassed(r)
		case s.failed && (r.Kind == protocol.End || r.Undo):
			s.failed = false
		case passes:
			if !s.pass(r) {
				return WantAnswer
			}
		case r.Kind == protocol.Op:
			if !s.executeOp(r) {
				return WantAnswer
			}
		default:
			s.control(r)
			if s.detached != nil {
				s.next++
				return WantDetach
			}
		}
		s.next++
	}
	s.endBatch()
	return WantInput
}

// answersEarlierWrites reports whether the next responses are for writes to a shard that the session has forgotten. They keep
// the time of that shard. Later commands get their time when they are placed.
func (s *Session) answersEarlierWrites() bool {
	return s.unanswered > 0 && s.dispatch.only == nil && s.dispatch.gate.Table().Sharded()
}

// mustDispatch reports whether the current op has yet to pass the gate, and is not refused anyway.
func (s *Session) mustDispatch() bool {
	return s.unanswered == 0 && !s.dispatch.hasCurrent() && !s.ticket.Refused()
}

// endBatch prepares the session for the next batch.
func (s *Session) endBatch() {
	s.dispatch.unplace()
	s.dispatch.failedShards = nil
	s.ticket.EndBatch(s.exec.Turn)
	s.n, s.next, s.sampler.sampled = 0, 0, 0
	s.late.commands, s.writesEnd = 0, 0
	s.exec.DropFetched()
	s.work.old, s.work.held = oldReads{}, time.Time{}
}

// executeOp responds to the current command. It returns false if the session must wait, and is then called again.
func (s *Session) executeOp(r *protocol.Request) bool {
	switch {
	case s.ticket.Refused() && !s.dispatch.routedBatch.Has(s.next):
		s.refuse(r, failure.Busy)
	case s.dispatch.rejection != nil && !s.dispatch.routedBatch.Has(s.next):
		s.refuse(r, s.dispatch.rejection)
	case s.dispatch.routedBatch != nil:
		var res *attune.Result
		res, s.exec.Now = s.dispatch.routedBatch.Result(s.next)
		s.respond(r, res)
	case shard.IsRead(&r.Op) && s.unanswered == 0:
		return s.read(r)
	case r.Op.Verb == attune.Flush:
		return s.flush(r)
	default:
		return s.write(r)
	}
	return true
}

func (s *Session) refuse(r *protocol.Request, err error) {
	s.respond(r, &attune.Result{Status: attune.Failed, Err: err})
}

// read implements executeOp for a read of a local shard.
func (s *Session) read(r *protocol.Request) bool {
	if !shard.OnlyReads(&r.Op) && !s.exec.HasResult() && s.tooLateNow(s.next) {
		s.refuse(r, failure.Suspended)
		return true
	}
	sh := s.dispatch.current()
	if s.sampler.tracer != nil {
		sh.SetHash(&r.Op.Key)
		s.sampler.sample(&r.Op, sh.Number, s.next, 1)
	}
	var res attune.Result
	if !s.exec.Get(sh, &r.Op, s.next, s.client.rule(r), &res) {
		s.pending = waitRead
		return false
	}
	s.respond(r, &res)
	return true
}

// write implements executeOp for a write to a local shard, or a read that has ridden with writes. The first of them executes all.
func (s *Session) write(r *protocol.Request) bool {
	if s.unanswered == 0 && !s.executeWrites() {
		return false
	}
	i := len(s.work.Ops) - s.unanswered
	res := &s.work.Results[i]
	if s.work.old.removed != 0 {
		s.mergeOldDelete(i, res)
	}
	s.respond(r, res)
	s.unanswered--
	return true
}

// gather adds the op at index i to the gathered writes, and reports whether it could.
func (s *Session) gather(i int) bool {
	r := &s.work.batch[i]
	return s.exec.AddWrite(&r.Op) || (i < s.writesEnd && s.exec.AddRead(&r.Op, s.client.rule(r)))
}

// executeWrites executes the writes that begin at s.next, and reports whether their results are available. Reads that ride
// with them, and commands that need no engine, may lie between these writes.
func (s *Session) executeWrites() bool {
	sh := s.dispatch.current()
	tooLate := s.tooLateNow(s.next)
	s.exec.BeginWrites(sh, shard.MaxWriteResults, shard.MaxExtended)
	for i := s.next; i < cmp.Or(s.dispatch.placed, s.n); i++ {
		r := &s.work.batch[i]
		if r.Kind == protocol.Reply || r.Kind == protocol.Noop || r.Kind == protocol.End {
			continue
		}
		if r.Kind != protocol.Op || s.tooLate(i) != tooLate || !s.gather(i) {
			break
		}
	}
	s.exec.EndWrites()
	first, old := &s.work.Ops[0], &s.work.old
	if first.Verb == attune.Flush {
		if s.flushed == 0 && !old.prepared {
			s.client.logFlush(first)
		}
		*first = s.client.flushParts(first)[s.flushed]
	}
	if s.sampler.tracer != nil {
		s.sampler.sample(first, sh.Number, s.next, len(s.work.Ops))
	}
	if s.old != nil && !s.prepareOldFleet() {
		return false
	}
	switch {
	case old.err != nil:
		s.exec.FailWrites(old.err)
	case tooLate:
		s.exec.FailWrites(failure.Suspended)
	case !s.exec.Write():
		s.pending = waitWrites
		return false
	}
	s.unanswered = len(s.work.Ops)
	return true
}

// prefetch prefetches the memory that the next commands of the batch will touch.
func (s *Session) prefetch() {
	var all [shard.BatchSize]shard.Lookup
	lookups := all[:0]
	for i := s.next; i < min(s.next+shard.BatchSize, s.n); i++ {
		if r := &s.work.batch[i]; r.Kind == protocol.Op && r.Op.Verb != attune.Flush {
			if sh := s.dispatch.route(&r.Op.Key); sh != nil {
				lookups = append(lookups, shard.Lookup{Replica: sh.Replica, Hash: r.Op.Key.Hash})
			}
		}
	}
	shard.PrefetchAll(lookups)
}

// flush implements executeOp for a flush of the only shard. It executes one part after the other, until one fails.
func (s *Session) flush(r *protocol.Request) bool {
	for parts := len(s.client.flushParts(&r.Op)); s.flushed < parts; s.flushed++ {
		if s.unanswered == 0 && !s.executeWrites() {
			return false
		}
		s.unanswered = 0
		if s.work.Results[0].Status != attune.Flushed {
			break
		}
	}
	s.flushed = 0
	s.respond(r, &s.work.Results[0])
	return true
}
