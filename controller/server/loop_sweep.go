package server

import (
	"cmp"
	"slices"
	"time"
)

// closeRevoked closes the idle connections of applications whose logins are revoked. The others end at the next step of their session.
func (l *loop) closeRevoked() {
	for _, lc := range slices.Backward(l.conns) { // see leave
		if !lc.parked && lc.unsent == nil && lc.s.IsRevokedApplication() {
			l.close(lc)
		}
	}
}

// sweep closes connections that were idle too long or, during a drain, that expect no response. A drain ends the loop after the last one.
func (l *loop) sweep() {
	draining := l.env.Draining.Load()
	idle := l.env.InUse().IdleTimeout
	if !draining && idle == 0 {
		return
	}
	expired := l.srv.drainIsOver()
	for _, lc := range slices.Backward(l.conns) { // see leave
		switch {
		case expired:
			l.close(lc)
		case lc.parked: // the session waits for the engine, whose request has its own deadline
		case idle > 0 && l.now.Sub(lc.active) > idle:
			l.srv.counts.idle.Add(1)
			l.close(lc)
		case !draining || !lc.idle():
		case !lc.leaving:
			// Commands that already reached the socket are still answered.
			if l.read(lc) && lc.idle() {
				lc.beginLeaving(time.Now()) // l.now may be old
			}
		case !l.now.Before(lc.until):
			// A client that has sent a command meanwhile is dismissed: this loop may not have run for a while.
			if l.read(lc) && lc.idle() {
				l.close(lc)
			}
		}
	}
	if draining && l.live == 0 {
		l.closeMailbox()
	}
}

// beginLeaving is called during a drain, when the connection is idle. It is closed if it stays so for DrainGrace.
func (lc *loopConn) beginLeaving(now time.Time) {
	lc.leaving, lc.until = true, now.Add(DrainGrace)
	lc.servesUntil = cmp.Or(lc.servesUntil, lc.until)
}
