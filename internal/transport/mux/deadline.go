package mux

import "time"

// deadline ends a wait of a stream.
type deadline struct {
	at     time.Time
	timer  *time.Timer
	passed bool
}

// SetDeadline implements [net.Conn].
func (s *Stream) SetDeadline(at time.Time) error { return s.set(at, &s.reading, &s.writing) }

// SetReadDeadline implements [net.Conn].
func (s *Stream) SetReadDeadline(at time.Time) error { return s.set(at, &s.reading) }

// SetWriteDeadline implements [net.Conn].
func (s *Stream) SetWriteDeadline(at time.Time) error { return s.set(at, &s.writing) }

func (s *Stream) set(at time.Time, deadlines ...*deadline) error {
	s.trunk.mu.Lock()
	defer s.trunk.mu.Unlock()
	for _, d := range deadlines {
		s.setLocked(d, at)
	}
	return nil
}

func (s *Stream) setLocked(d *deadline, at time.Time) {
	if at.IsZero() && d.at.IsZero() {
		return
	}
	d.at, d.passed = at, false
	switch {
	case at.IsZero():
		d.timer.Stop()
	case d.timer != nil:
		d.timer.Reset(time.Until(at))
	default:
		d.timer = time.AfterFunc(time.Until(at), func() { s.expire(d) })
	}
}

func (s *Stream) expire(d *deadline) {
	s.trunk.mu.Lock()
	defer s.trunk.mu.Unlock()
	d.passed = !d.at.IsZero() && !time.Now().Before(d.at) // it may have been set again meanwhile
	s.changed.Broadcast()
}
