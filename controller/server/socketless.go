package server

import (
	"bytes"
	"time"
)

// socketless returns a session without a connection, and the channel to pass to [session.runAlone].
func (srv *Server) socketless(stripe int) (*session, <-chan struct{}) {
	s, answered := srv.newSession(stripe), make(chan struct{}, 1)
	s.exec.Call.Done = func() { answered <- struct{}{} }
	s.offersLogin = false
	return s, answered
}

// runAlone executes all input of a session without a connection. It reports whether the session stays open.
func (s *session) runAlone(reply *captured, answered <-chan struct{}) bool {
	for {
		w := s.step(time.Now())
		if s.out.size > 0 && w != wantAnswer {
			s.tally.add(BytesWritten, s.out.size)
			for _, segment := range s.out.take() {
				reply.Write(segment)
			}
			s.out.release()
		}
		switch w {
		case wantInput:
			return true
		case wantClose:
			return false
		case wantMore:
			s.received(0)
		case wantAnswer:
			select {
			case <-answered:
				s.noticePauses(time.Now())
			case <-s.env.Ctx.Done(): // the drain has ended, even if the engine has not responded
				return false
			}
		case wantDetach:
			if s.stream(reply, reply) != nil {
				return false
			}
		}
	}
}

// captured stands in for the connection of a session without one, and records the reply.
type captured struct {
	bytes.Buffer
	limit   int // how many bytes are kept; 0 is no limit
	dropped int
}

var _ clientSocket = (*captured)(nil)

// An endless response ends after its first lines.
func (*captured) hasDisconnected() bool { return true }
func (*captured) isReset() bool         { return true }

func (c *captured) Write(b []byte) (int, error) {
	kept := b
	if c.limit > 0 {
		kept = b[:min(len(b), c.limit-c.Len())]
	}
	c.Buffer.Write(kept)
	c.dropped += len(b) - len(kept)
	return len(b), nil
}
