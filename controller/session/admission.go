package session

import (
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// enterWrites asks admission for the writes that are not answered, up to the one whose result will make the session wait
// for its client. It returns false if the session has to wait.
func (s *Session) enterWrites() bool {
	if s.dispatch.cluster == nil || s.ticket.Refused() {
		return true
	}
	table, results := s.dispatch.gate.Table(), 0
	for i := s.next; i < s.n && results < shard.MaxWriteResults; i++ {
		switch r := &s.work.batch[i]; {
		case r.Kind != protocol.Op:
		case shard.IsRead(&r.Op):
			s.ticket.AddRead()
		default:
			write, result := table.Demand(&r.Op, s.dispatch.valueSize)
			s.ticket.AddWrite(write)
			results += result
		}
	}
	if s.ticket.EnterWrites(s.exec.Turn) {
		return true
	}
	s.pending = waitAdmission
	return false
}

// mustReenter reports whether the current command is a write that has lost its admission.
func (s *Session) mustReenter(r *protocol.Request) bool {
	if !s.ticket.Interrupted() || r.Kind != protocol.Op || shard.IsRead(&r.Op) {
		return false
	}
	return s.unanswered == 0 && !s.dispatch.routedBatch.Has(s.next)
}
