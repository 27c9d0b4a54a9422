package session

import (
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/protocol"
)

// A value that does not fit the input buffer is received into memory of its own. That memory counts against the budget
// from the first byte until the command is answered. Without memory, the rest stays in the socket.

// beginUpload makes the session receive the data block of r; head is the part that has already arrived. If the session
// has to wait for memory, s.pending is set to waitUpload instead, and r is parsed again later.
func (s *Session) beginUpload(r *protocol.Request, head []byte) {
	size := r.Body + r.Trailer
	if r.Kind == protocol.Op && !s.ticket.EnterUpload(size, s.exec.Turn) {
		s.pending = waitUpload
		return
	}
	s.ticket.Receiving(s.interrupt, s.exec.Turn)
	s.big = budget.Uncleared(size)
	s.bigFilled = copy(s.big, head)
	s.start, s.unread, s.uploaded = s.end, false, true
	if s.client.stream != nil && r.Kind == protocol.Op { // only then does the budget count the memory
		s.client.stream.Expect(size - s.bigFilled)
	}
}

// continueUpload completes the command if its whole data block has arrived, and reports whether it has.
func (s *Session) continueUpload() bool {
	if s.bigFilled < len(s.big) {
		s.ticket.Receiving(s.interrupt, s.exec.Turn)
		return false
	}
	s.ticket.Received()
	r := &s.work.batch[0]
	s.parser.SetBody(r, s.big[:r.Body:r.Body], s.big[r.Body:])
	s.big = nil
	s.n = 1
	return true
}
