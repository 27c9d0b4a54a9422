package server

import (
	"cmp"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// In a cluster, commands pass the gate first. With several shards they are then placed: if all are for one local shard,
// the session executes them itself. Otherwise a routed batch executes them, and when it has finished, the session
// responds in the order of the commands.

// route returns the shard of key if it is local, and sets the hash of the key if it has none.
func (s *session) route(key *attune.Key) *shard.Shard {
	if s.only == nil {
		return s.gate.Table().Route(key)
	}
	s.only.SetHash(key)
	return s.only
}

// current returns the shard that executes the current command, unless a routed batch does.
func (s *session) current() *shard.Shard {
	if s.only != nil {
		return s.only
	}
	return s.gate.Table().Root
}

// OpAt implements [shard.Pipeline], for the commands that the current shard executes.
func (s *session) OpAt(i int) (op *attune.Op, ok bool) {
	if i >= cmp.Or(s.placed, s.n) {
		return nil, false
	}
	if r := &s.work.batch[i]; r.Kind == protocol.Op {
		return &r.Op, true
	}
	return nil, true
}

// admitted reports whether the current command is already routed or executed.
func (s *session) admitted() bool {
	if s.next < s.placed {
		return s.pass.Inside() || s.routedBatch != nil
	}
	return s.pass.Inside() && !s.gate.Table().Sharded()
}

// admit passes the current command through the gate and routes it. It returns false if the session
// has to wait.
func (s *session) admit() bool {
	if s.routedBatch != nil && s.routedBatch.Running() {
		return s.awaitBatch()
	}
	if s.next < s.placed {
		s.exec.DropFetched() // the keys may be in another shard by now
	}
	s.unplace()
	s.rejected = s.heldTooLong()
	if s.rejected {
		s.pass.Exit()
		return true
	}
	end, state := s.pass.Enter(s, s.next, s.n, s.exec.Call.Done)
	switch state {
	case route.GateRejecting:
		s.rejected = true
		return true
	case route.GateHolding:
		s.pending = waitGate
		s.work.held = cmp.Or(s.work.held, s.exec.Turn)
		return false
	}
	rt := s.gate.Router()
	table := rt.Table()
	return !table.Sharded() || s.place(rt, table, end)
}

// heldTooLong reports whether the gate has held the batch for longer than op-timeout. The client may have given up
// then, and a late write would replace newer ones.
func (s *session) heldTooLong() bool {
	return !s.work.held.IsZero() && s.conf.OpTimeout > 0 && s.exec.Turn.Sub(s.work.held) > s.conf.OpTimeout
}

// place routes the next commands of the batch, up to end or a flush. It returns false if the session
// has to wait for them.
func (s *session) place(rt *route.Router, table *route.Table, end int) bool {
	if op := &s.work.batch[s.next].Op; op.Verb == attune.Flush {
		s.logFlush(op)
		s.routedBatch = rt.NewBatch(&s.positions, s.exec.Call.Done)
		s.routedBatch.AddFlush(table.Map.Spaces.Under(op.Key.Text).Numbers(), op)
		return s.startBatch(s.next + 1)
	}
	s.gate.Arrivals.Note(s.work.batch[s.next].Op.Key.Text, s.exec.Turn)
	number, values := 0, 0
	several := s.routedBatch != nil // a batch left from an earlier round has results of later commands
	for s.placed = s.next; s.placed < end; s.placed++ {
		r := &s.work.batch[s.placed]
		if r.Kind == protocol.Reply || r.Kind == protocol.Noop || r.Kind == protocol.End {
			continue
		}
		if r.Kind != protocol.Op || r.Op.Verb == attune.Flush {
			break // after quit, for example, later commands must not be executed
		}
		if s.routedBatch.Has(s.placed) {
			continue
		}
		if shard.ReturnsValue(&r.Op) {
			values++
		}
		to := table.Number(&r.Op.Key)
		several = several || (number != 0 && number != to)
		number = to
	}
	if sh := table.Local[number]; sh != nil && !several {
		if session, ok := rt.BeginLocal(&s.positions, sh); ok {
			s.only = sh
			s.exec.ExpireBarriers()
			s.exec.Call.Session, s.exec.Now = session, sh.Engine.Now()
			return true
		}
	}
	if s.routedBatch == nil {
		s.routedBatch = rt.NewBatch(&s.positions, s.exec.Call.Done)
	}
	return s.startBatch(s.divide(table, values))
}

// divide adds the placed commands that have no result to the routed batch. values is how many of them return a value.
// It returns the index of the first command whose value exceeds the memory for results, or else s.placed.
func (s *session) divide(table *route.Table, values int) (end int) {
	admitted, each := s.planResults(values)
	for i := s.next; i < s.placed; i++ {
		r := &s.work.batch[i]
		if r.Kind != protocol.Op || s.routedBatch.Has(i) {
			continue
		}
		bytes := 0
		if shard.ReturnsValue(&r.Op) {
			if admitted == 0 {
				return i
			}
			admitted, bytes = admitted-1, each
		}
		s.routedBatch.Add(i, table.Number(&r.Op.Key), &r.Op, *s.rule(r), bytes)
	}
	return s.placed
}

// startBatch starts the routed batch, with the commands before end. It returns false if the session has to wait.
func (s *session) startBatch(end int) bool {
	s.placed = 0
	if s.tracer != nil {
		if op, number, ops := s.routedBatch.First(); op != nil {
			s.sample(op, number, min(ops, end-s.next)) // a flush is one command for many shards
		}
	}
	s.routedBatch.Start(end, s.exec.Call.Trace)
	return s.awaitBatch()
}

// awaitBatch continues the routed batch, and reports whether its round has ended.
func (s *session) awaitBatch() bool {
	if !s.routedBatch.Step(s.exec.Turn) {
		s.pending = waitBatch
		return false
	}
	round := s.routedBatch.Collect(s.next)
	s.pass.CountRound(round)
	s.placed = round.End
	s.closing = s.closing || round.Disconnect
	s.expectValues(round)
	s.repayResults()
	return true
}

// unplace saves the connection's position and clears the routing state that place set. The routed batch stays if it
// has results of commands that are not answered.
func (s *session) unplace() {
	if s.only != nil {
		s.gate.Router().EndLocal(&s.positions, s.only, s.exec.Call.Session)
		s.pass.CountLocal(s, s.next+s.unanswered)
		s.only = nil
	}
	if s.routedBatch != nil {
		if !s.routedBatch.ReleaseBefore(s.next) {
			s.routedBatch = nil
		}
		s.repayResults()
	}
	s.placed = 0
}

// forgetShard is called before the session waits for its client, which may take for ever. A shard that moves away
// meanwhile must not stay in memory for it. The remaining commands are routed again in any case.
func (s *session) forgetShard() {
	s.exec.ForgetShard()
	if s.only != nil {
		s.exec.DropFetched()
		s.unplace()
	}
}
