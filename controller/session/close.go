package session

// Ending says what becomes of the connection of a closed session.
type Ending uint8

// The results of [Session.Close].
const (
	EndOrderly   Ending = iota // it is closed as usual
	EndWithReset               // it is reset, as the client is dismissed
	EndWithAlert               // the same, and with TLS it gets a fatal alert in place of close_notify
	EndAsTrunk                 // it stays open, and becomes the trunk of a proxy
)

// Close ends the session, and returns how its connection is to end. If a request to the engine is in progress, its
// memory is left to the engine and the garbage collector.
func (s *Session) Close() Ending {
	s.dispatch.pass.Exit()
	s.tally.flush(s.counts, 0)
	if t := s.exec.Call.Trace; t != nil && !s.client.operator {
		t.End("the connection was closed")
	}
	if s.n > 0 {
		s.work = nil // the workspace cannot be reused: the engine may still refer to its batch
	}
	s.start, s.end, s.big, s.out = 0, 0, nil, output{}
	s.AwaitClient(0)
	s.ticket.Close()
	switch {
	case s.becomesTrunk && s.client.stream == nil:
		return EndAsTrunk
	case s.dismissal == nil:
		return EndOrderly
	case s.dismissal.alert:
		return EndWithAlert
	}
	return EndWithReset
}
