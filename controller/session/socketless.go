package session

import (
	"bytes"
	"time"
)

// Socketless is a session without a connection, which drives itself. It serves one call of ExecuteHTTP or Trace, and must then be closed.
type Socketless struct {
	*Session
	done chan struct{} // gets a value for each WantAnswer
}

// OpenSocketless returns a session without a connection. stripe is as in Open, and pauses as in [Conn].
func (sh *Shared) OpenSocketless(stripe int, pauses uint64) Socketless {
	s, done := sh.newSession(stripe, pauses), make(chan struct{}, 1)
	s.exec.Call.Done = func() { done <- struct{}{} }
	s.offersLogin = false
	return Socketless{s, done}
}

// runAlone executes all input. It reports whether the session stays open.
func (s Socketless) runAlone(reply *captured) bool {
	for {
		w := s.Step(time.Now(), nil)
		if s.out.size > 0 && w != WantAnswer {
			s.tally.add(BytesWritten, s.out.size)
			for _, segment := range s.out.take() {
				reply.Write(segment)
			}
			s.out.release()
		}
		switch w {
		case WantInput:
			return true
		case WantClose:
			return false
		case WantMore:
			s.Received(0)
		case WantAnswer:
			select {
			case <-s.done:
				s.Input().NoticePauses(time.Now())
			case <-s.env.Ctx.Done(): // the drain has ended, even if the engine has not responded
				return false
			}
		case WantDetach:
			if s.Stream(reply, reply) != nil {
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

var _ Receiver = (*captured)(nil)

// An endless response ends after its first lines.
func (*captured) HasDisconnected() bool { return true }
func (*captured) IsReset() bool         { return true }

func (c *captured) Write(b []byte) (int, error) {
	kept := b
	if c.limit > 0 {
		kept = b[:min(len(b), c.limit-c.Len())]
	}
	c.Buffer.Write(kept)
	c.dropped += len(b) - len(kept)
	return len(b), nil
}
