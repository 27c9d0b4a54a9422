package proxy

import (
	"time"

	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/sockets"
)

// The removal after a failed write must spare every value that was written after the client sent that write. But input can wait in
// its socket for seconds, and carries no time. So this file finds the earliest moment at which it can have been sent.

const (
	// arrivalMargin is how long a socket counts as empty without another look. Commands count as that much older.
	arrivalMargin = time.Millisecond
	// backlogSize is the waiting input, in bytes, that may have filled its socket. The client's socket may then hold more.
	backlogSize = 16 << 10
	// backlogWait is how long a session must wait for input, in all, to be sure that it has got such a backlog.
	backlogWait = 50 * time.Millisecond
)

// arrival knows when the input of a session was sent at the earliest. Its times are not after the zero time if that is unknown.
type arrival struct {
	readSince   time.Time     // for the commands that the last read has completed
	unreadSince time.Time     // for all later ones
	isEmpty     bool          // the socket had no input at the last look
	backlog     time.Duration // what is left of backlogWait
}

func (a *arrival) noteEmpty(at time.Time) {
	if a.backlog == 0 {
		a.unreadSince = at
	}
}

// lookForInput finds out whether input is waiting, unless the socket was empty a moment ago.
func (s *session) lookForInput() {
	a, now := &s.arrival, time.Now()
	if a.isEmpty && now.Sub(a.unreadSince) < arrivalMargin {
		return
	}
	waiting, _ := sockets.Peek(rawio.Unwrap(s.client))
	a.isEmpty = !waiting
	if a.isEmpty {
		a.noteEmpty(now)
	}
}

// readInput waits for input, and reads once.
func (s *session) readInput() error {
	s.lookForInput()
	a, began := &s.arrival, time.Now()
	err := s.in.fill(s.client)
	if a.isEmpty { // the read has ended as soon as there was input
		now := time.Now()
		a.backlog = max(a.backlog-now.Sub(began), 0)
		a.noteEmpty(now)
	}
	a.readSince = a.unreadSince.Add(-arrivalMargin)
	return err
}

// noteInput is called when the session has read all that it takes for now. pause is the time since it last did that.
func (s *session) noteInput(pause time.Duration) {
	a := &s.arrival
	if !a.isEmpty && pause > noticeableDelay && len(s.in.bytes()) >= backlogSize {
		a.backlog = backlogWait
	}
	a.isEmpty = a.isEmpty && !s.in.wasFull()
	s.lookForInput()
}

// sentAt returns the earliest time at which the client can have sent the commands of the round.
func (s *session) sentAt() time.Time {
	sent := s.port.proxy.stalls.Earliest(s.arrival.readSince, noticeableDelay) // not all sessions wake at once
	// Only the kernel knows if the session was held up for a shorter time while it waited for input.
	silence, known := sockets.Silence(rawio.Unwrap(s.client))
	lastArrival := time.Now().Add(sockets.Tick - silence)
	if known && lastArrival.Before(sent) {
		return lastArrival
	}
	return sent
}

// acceptQueue knows when the connections of a listener were opened at the earliest.
type acceptQueue struct {
	since time.Time // when the last pause in accepting them began
	until time.Time // those that have waited are accepted by then
}

// notePause is called at the end of a time in which no connection was accepted.
func (q *acceptQueue) notePause(began time.Time) {
	q.since, q.until = q.openedAt(began), time.Now().Add(noticeableDelay)
}

// openedAt returns the earliest time at which a connection can have been opened that is accepted at the given time.
func (q *acceptQueue) openedAt(accepted time.Time) time.Time {
	if accepted.Before(q.until) {
		return q.since
	}
	return accepted
}
