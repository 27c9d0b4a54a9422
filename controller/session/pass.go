package session

import (
	"cmp"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/servers/oldfleet"
	"github.com/attunekv/attune/protocol"
)

// followMoves updates the session's moveView.
func (s *Session) followMoves() {
	old, port := s.moves.own.Load(), s.client.namespace()
	s.lacksPort, s.lacksFlush = false, false
	if all := s.moves.ofPeers.Load(); all != nil {
		for _, m := range *all {
			s.lacksPort = s.lacksPort || old.Lacks(m, port)
			s.lacksFlush = s.lacksFlush || old.Lacks(m, cmp.Or(port, namespace.Prefix(m.Namespace)))
		}
	}
	if old == s.old {
		return
	}
	s.old, s.dispatch.old, s.exec.Fill = old, old, nil
	if old != nil {
		s.exec.Fill = s.readThrough
	}
}

// bypassesCluster reports whether Session.pass handles the current command.
func (s *Session) bypassesCluster(r *protocol.Request) bool {
	noMove := s.old == nil && !s.lacksPort && !s.lacksFlush
	if noMove || r.Kind != protocol.Op {
		return false
	}
	if len(s.work.old.passed) > 0 || s.work.old.takenOver != nil {
		return true
	}
	if s.mayPass(r) {
		s.followMoves() // a batch can wait for its client, and must not go on passing by a list that a reload has replaced
	}
	return s.mayPass(r) || s.lacksMove(r)
}

// mayPass reports whether an op is for the old servers. A flush is for the cluster too, which empties them.
func (s *Session) mayPass(r *protocol.Request) bool {
	return r.Op.Verb != attune.Flush && s.old.PassesPort(s.client.namespace())
}

// lacksMove reports whether peers would pass an op to old servers that this controller does not know.
func (s *Session) lacksMove(r *protocol.Request) bool {
	return s.lacksPort || (s.lacksFlush && r.Op.Verb == attune.Flush)
}

// pass is executeOp for a command that the cluster must not execute.
func (s *Session) pass(r *protocol.Request) bool {
	switch o := &s.work.old; {
	case len(o.passed) > 0:
		res := o.passed[0].Result(s.exec.Now)
		o.passed = o.passed[1:]
		s.respond(r, &res)
	case o.takenOver != nil:
		s.answerTakeover(r, o.takenOver)
		o.takenOver = nil
	case r.Op.Numbered(): // an earlier attempt may have been executed, and the old servers keep no receipts
		s.refuse(r, failure.NoReceipt)
	case s.lacksMove(r):
		s.refuse(r, failure.LacksWarmFrom)
	case s.ticket.Refused():
		s.refuse(r, failure.Busy)
	case !shard.OnlyReads(&r.Op) && s.tooLateNow(s.next):
		s.refuse(r, failure.Suspended)
	case isTakeover(r):
		return s.takeOver(r)
	default:
		s.startPassing(r)
		return false
	}
	return true
}

// startPassing sends the current command to the old servers. Consecutive reads are sent together, and a write is sent alone, so
// that the commands keep their order.
func (s *Session) startPassing(first *protocol.Request) {
	requests := []oldfleet.Request{s.passedForm(first)}
	for i := s.next + 1; i < s.n && shard.OnlyReads(&first.Op); i++ {
		r := &s.work.batch[i]
		if r.Kind == protocol.End {
			continue
		}
		if r.Kind != protocol.Op || !shard.OnlyReads(&r.Op) || r.Op.Numbered() {
			break
		}
		requests = append(requests, s.passedForm(r))
	}
	work, began, done := s.work, s.exec.Turn, s.exec.Call.Done
	s.pending = waitOldWrite
	s.old.Pass(requests, func(passed bool) {
		if passed {
			work.old.passed = requests
		} else {
			work.held = cmp.Or(work.held, began) // see dispatcher.heldTooLong
		}
		done()
	})
}

// passedForm returns the request for the old servers, whose keys lack the namespace of the move.
func (s *Session) passedForm(r *protocol.Request) oldfleet.Request {
	passed := oldfleet.Request{Key: r.Op.Key.Text, Op: &r.Op, Dialect: oldfleet.Text}
	if s.old.Namespace() != "" {
		passed.Key = r.SentKey()
	}
	switch {
	case r.Meta():
		passed.Dialect = oldfleet.Meta
	case r.Binary():
		passed.Dialect = oldfleet.Binary
	}
	return passed
}

// isTakeover reports whether r is the command of `attune import`. A proxy that has seen it fail sends a delete with a cas
// later, which must not count.
func isTakeover(r *protocol.Request) bool {
	if r.Op.Verb != attune.Delete || r.Binary() || r.Op.Mode.Has(attune.IfCAS) {
		return false
	}
	return string(r.SentKey()) == oldfleet.TakeOverKey || string(r.SentKey()) == oldfleet.ForcedTakeOverKey
}

// takeOver implements pass for the command that ends passing. It needs the right to flush all keys of the move.
func (s *Session) takeOver(r *protocol.Request) bool {
	flush := attune.Op{Verb: attune.Flush, Key: attune.Key{Text: []byte(s.old.Namespace())}}
	if s.client.limited && !mayExecute(s.client.user, &flush) {
		s.client.audit("takeover refused")
		s.client.deny(r)
		s.control(r)
		return true
	}
	s.client.audit("takeover")
	o, done := &s.work.old, s.exec.Call.Done
	s.pending = waitOldWrite
	s.old.TakeOver(string(r.SentKey()) == oldfleet.ForcedTakeOverKey, func(err error) {
		o.takenOver = &attune.Result{Status: attune.Deleted}
		if err != nil {
			o.takenOver = &attune.Result{Status: attune.Failed, Err: err}
		}
		done()
	})
	return false
}

// answerTakeover responds to the command that ends passing. A refusal answers the operator, and is no sign of an unhealthy
// cluster, so it does not count as a failed command.
func (s *Session) answerTakeover(r *protocol.Request, res *attune.Result) {
	if res.Err == nil {
		s.respond(r, res)
		return
	}
	r.RejectText(res.Err)
	s.control(r)
}
