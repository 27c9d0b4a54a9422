package session

import (
	"io"
	"net"

	"github.com/attunekv/attune/protocol"
)

// A Receiver tells what has become of the client of a long response.
type Receiver interface {
	// HasDisconnected discards the pending input, and reports whether the client has closed at least its sending side.
	HasDisconnected() bool
	// IsReset reports whether the client's machine has refused output. It may not know that behind TLS, or on a stream.
	IsReset() bool
}

// Stream writes the long response for which Step has returned WantDetach, while it is produced. It may block. After an error,
// the connection must be closed.
func (s *Session) Stream(w io.Writer, socket Receiver) error {
	answer, follows := s.detached, s.follows
	s.detached, s.follows = nil, false
	if follows { // it needs no buffer, and each proxy has one such session
		return answer(s.sender(w, socket))
	}
	buf := make([]byte, 0, HighWater)
	flush := func() error {
		n, err := w.Write(buf)
		s.tally.add(BytesWritten, n)
		buf = buf[:0]
		return err
	}
	err := answer(func(line []byte) error {
		buf = append(buf, line...)
		if len(buf) < HighWater-4<<10 {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

// sender returns the send function that [Inspection.Follow] passes to its producer.
func (s *Session) sender(w io.Writer, socket Receiver) func([]byte) error {
	outlastsInput := s.outlastsInput
	s.outlastsInput = false
	var hasBegun, hasEnded bool
	write := func(lines []byte) error {
		if len(lines) == 0 {
			return nil
		}
		n, err := w.Write(lines)
		s.counts.Add(BytesWritten, n)
		return err
	}
	return func(lines []byte) error {
		if !s.parser.Locked() && s.client.lostRights() { // readiness needs no login
			return net.ErrClosed
		}
		if err := write(lines); err != nil {
			return err
		}
		switch {
		case s.env.Draining.Load(), hasEnded && socket.IsReset():
			return net.ErrClosed
		case outlastsInput && !hasBegun: // these lines may be a refusal, which nothing follows
			hasBegun = true
			return nil
		case hasEnded || !socket.HasDisconnected():
			return nil
		case !outlastsInput:
			return net.ErrClosed
		}
		hasEnded = true
		return write([]byte(protocol.WatcherInputEnded))
	}
}
