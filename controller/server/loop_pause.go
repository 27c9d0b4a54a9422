package server

import (
	"time"

	"github.com/attunekv/attune/controller/session"
)

// After a pause, a socket tells at once which input has waited. A stream or a pump cannot, as the goroutines that deliver its input were
// paused, too. So it is asked only when its session next has work, and after a short wait for these goroutines.

var _ session.Socket = (*loopConn)(nil)

// Queued implements [session.Socket]. It counts the ciphertext of a TLS connection, which is longer than its plaintext.
func (lc *loopConn) Queued() (bytes int, connected bool) {
	bytes, connected = lc.wire.queued()
	if t := lc.tls; t != nil {
		t.lateInSocket = bytes
		bytes += len(t.at.in)
		if t.more {
			bytes += session.InputSize // crypto/tls does not tell how much it holds
		}
	}
	return bytes, connected
}

// noticePauses marks the late input of all sockets, once after each pause.
func (l *loop) noticePauses() {
	n := l.srv.pauses.CountAt(l.now)
	if n == l.pauses.Load() {
		return
	}
	defer l.pauses.Store(n)
	for _, lc := range l.conns {
		if lc.isSocket() {
			lc.s.Input().NoticePauses(l.now)
		}
	}
}

// awaitNotice returns when noticePauses has handled n pauses.
func (l *loop) awaitNotice(n uint64) {
	for l.pauses.Load() < n && !l.env.Draining.Load() {
		l.wake()
		time.Sleep(time.Millisecond)
	}
}

// mayHaveLateInput reports whether lc is a stream or a pump that has not been asked since the last pause.
func (l *loop) mayHaveLateInput(lc *loopConn) bool {
	return !lc.isSocket() && lc.pauses < l.pauses.Load()
}

// skipSettledPauses is called before a read. An idle session would have got input that has waited through a pause within settleTime.
func (l *loop) skipSettledPauses(lc *loopConn) {
	if !l.mayHaveLateInput(lc) {
		return
	}
	settled := max(lc.pauses, l.srv.pauses.settled())
	if lc.s.Input().SkipPauses(settled) {
		lc.pauses = settled
	}
}

// awaitsDelivery is called before a session is stepped, and reports whether it has parked the connection instead. It does so for lastRead
// after a pause, and then makes all input late that has been delivered. The loop serves the others meanwhile.
func (l *loop) awaitsDelivery(lc *loopConn) bool {
	if lc.delayed {
		lc.delayed = false
		lc.s.Input().MarkLate(lc.pauses) // even if the session has noticed the pause: that was too early
	}
	if !l.mayHaveLateInput(lc) {
		return false
	}
	lc.pauses = l.pauses.Load()
	lc.parked, lc.delayed = true, true
	time.AfterFunc(lastRead, lc.answered)
	return true
}
