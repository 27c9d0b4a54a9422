package session

import (
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// Every connection may have a batch of shard.BatchSize commands, and HighWater bytes of results. If each batch costs a
// round trip to a peer, a session borrows memory for a longer batch from the budget for replies. If that budget is used
// up, the session takes more round trips.

// extendBatch reports whether the batch, which has at least maxBatch commands, can take another command. It grows the
// batch if necessary and possible.
func (s *Session) extendBatch() bool {
	w := s.work
	switch {
	case s.maxBatch < shard.BatchSize, w.small:
		return false
	case s.n < len(w.batch):
		return true
	case s.start == s.end, s.n == route.MaxBatch, !s.dispatch.batchesCostRoundTrips():
		return false
	case w.short != nil:
		if !s.ticket.Borrow(s.n * commandCost) {
			return false
		}
		longer := make([]protocol.Request, 2*s.n)
		copy(longer, w.batch)
		w.batch = longer
		return true
	}
	long := longBatches.Get().(*commands)
	if !s.ticket.Borrow(len(long.batch) * commandCost) {
		longBatches.Put(long)
		return false
	}
	swapRequests(long.batch, w.batch[:s.n])
	w.commands, *long = *long, w.commands
	w.short = long
	return true
}

// extendInput reports whether more input should be read before the batch is executed, because the last read may have
// left input in the socket. If the input buffer is full, extendInput borrows a larger one.
func (s *Session) extendInput() bool {
	w := s.work
	if !s.unread || s.client.secure || s.n == 0 || s.maxBatch < shard.BatchSize || !s.dispatch.batchesCostRoundTrips() {
		return false
	}
	s.unread = false
	if s.end < len(w.in) {
		return true
	}
	if w.shortIn != nil || !s.ticket.Borrow(longInput) {
		return false
	}
	long := longInputs.Get().(*[longInput]byte)[:]
	s.start, s.end = 0, copy(long, w.in[s.start:s.end])
	w.in, w.shortIn = long, w.in // the batch still points into the short buffer
	return true
}
