package server

import (
	"sync"

	"github.com/attunekv/attune/internal/budget"
	"github.com/attunekv/attune/protocol"
)

// A value that does not fit the input buffer is received into memory of its own. That memory counts against the budget
// from the first byte until the command is answered. Without memory, the rest stays in the socket.

// uploads is the queue in which sessions wait for the memory for such a value.
type uploads struct {
	queue

	receiversMu sync.Mutex
	receivers   map[*ticket]func() // the interrupt function of each session with an incomplete value
}

// interrupt closes the connections whose values are incomplete. It is called when none of them has sent anything for
// seconds while other sessions wait: the stalled connections might otherwise keep their memory for ever.
func (u *uploads) interrupt() {
	u.receiversMu.Lock()
	defer u.receiversMu.Unlock()
	for _, interrupt := range u.receivers {
		interrupt()
	}
	clear(u.receivers)
}

// setReceiving records how to interrupt the connection that receives the value of t. nil removes the record.
func (u *uploads) setReceiving(t *ticket, interrupt func()) {
	u.receiversMu.Lock()
	defer u.receiversMu.Unlock()
	if interrupt == nil {
		delete(u.receivers, t)
		return
	}
	u.receivers[t] = interrupt
}

// beginUpload makes the session receive the data block of r; head is the part that has already arrived. If the session
// has to wait for memory, s.pending is set to waitUpload instead, and r is parsed again later.
func (s *session) beginUpload(r *protocol.Request, head []byte) {
	size := r.Body + r.Trailer
	if t := &s.tickets.upload; s.queues != nil && r.Kind == protocol.Op {
		if t.cost == 0 && !s.enterQueue(waitUpload, size) {
			return
		}
		s.queues.uploads.setReceiving(t, s.interrupt)
		s.queues.uploads.advanced(s.exec.Turn)
	}
	s.big = budget.Uncleared(size)
	s.bigFilled = copy(s.big, head)
	s.start, s.unread, s.uploaded = s.end, false, true
}

// expectsUpload guesses whether a long input begins with a large value: it does if the last long input had one. The
// rest is then better left in the socket, as it would have to be copied out of the input buffer.
func (s *session) expectsUpload() bool {
	uploaded := s.uploaded
	s.uploaded = false
	return uploaded
}

// receivedUpload is called when n bytes of the data block were read.
func (s *session) receivedUpload(n int) {
	s.bigFilled += n
	if t := &s.tickets.upload; t.cost > 0 && s.bigFilled == len(s.big) {
		s.queues.uploads.setReceiving(t, nil)
	}
}

// continueUpload completes the command if its whole data block has arrived, and reports whether it has.
func (s *session) continueUpload() bool {
	if s.bigFilled < len(s.big) {
		if s.tickets.upload.cost > 0 {
			s.queues.uploads.advanced(s.exec.Turn)
		}
		return false
	}
	r := &s.work.batch[0]
	s.parser.SetBody(r, s.big[:r.Body:r.Body], s.big[r.Body:])
	s.big = nil
	s.n = 1
	return true
}

// leaveUpload returns the memory of an uploaded value to the budget, if the session holds any.
func (s *session) leaveUpload() {
	if t := &s.tickets.upload; t.cost > 0 {
		s.queues.uploads.setReceiving(t, nil)
		s.queues.uploads.leave(t, s.hasFailed(), s.exec.Turn)
	}
}
