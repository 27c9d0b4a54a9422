package proxy

import (
	"errors"
	"os"
	"time"

	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/sockets"
)

const (
	// lastRead is how long a stopping proxy still takes commands, so that those in transit are answered.
	lastRead = 100 * time.Millisecond
	// lastDebts is how long an abandoned session goes on reading input that is waiting. Its client may never stop sending.
	lastDebts = 2 * time.Second
)

// receive answers all commands so far, and then waits for more input. It returns false if the session has ended.
func (s *session) receive() bool {
	s.finishRound()
	s.tally.flush()
	s.stopWatchingForClose()
	s.ageDelay()
	s.lookForInput() // before the responses, at which the client may send more at once
	s.out.flush()
	s.ended = s.ended || !s.readsOn()
	if s.ended {
		return false
	}
	s.shed()
	s.stopClock()
	err := s.readInput()
	for errors.Is(err, os.ErrDeadlineExceeded) && s.serving.Err() == nil {
		s.port.proxy.readers.hold(&s.reader)
		s.keepDeadlineOfStop()
		err = s.readInput()
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = s.receiveWhileStopping()
	}
	if err != nil {
		s.ended = true
		return false
	}
	previous := s.receivedAt
	s.receivedAt, s.cached.now = time.Now(), 0
	s.restartClock()
	s.watchForClose()
	s.borrowWorkspace()
	s.receiveRest()
	s.noteInput(s.receivedAt.Sub(previous))
	return true
}

// readsOn reports whether the session takes further input. If it is abandoned, or a stop has run out of time, it takes only what is
// waiting: a client takes its writes with noreply for done, so they must leave their debts.
func (s *session) readsOn() bool {
	if !s.isAbandoned && s.running.Err() == nil {
		return true
	}
	if s.readsUntil.IsZero() {
		s.readsUntil = time.Now().Add(lastDebts)
		s.leaveReaders() // a reload would revive it
	}
	return time.Now().Before(s.readsUntil) && sockets.HasInput(rawio.Unwrap(s.client))
}

// receiveRest reads the input that did not fit into the small buffer of an idle session, so that it joins the same round.
func (s *session) receiveRest() {
	if !s.in.growsNext() {
		return
	}
	if waiting, _ := sockets.Peek(rawio.Unwrap(s.client)); waiting {
		_ = s.in.fill(s.client) // an error comes again
	}
}

// keepDeadlineOfStop is called when the deadline of a pause was removed, as a stop may have begun just before.
func (s *session) keepDeadlineOfStop() {
	if s.serving.Err() != nil {
		s.client.SetReadDeadline(time.Now().Add(lastRead))
	}
}

// leaveReaders makes sure that no pause holds the session, so that a reload ends it.
func (s *session) leaveReaders() {
	s.port.proxy.readers.leave(&s.reader)
	s.client.SetReadDeadline(time.Time{}) // that of a pause
	s.keepDeadlineOfStop()
}

// receiveWhileStopping reads on after lastRead, for as long as input is waiting or a command is incomplete. A client
// takes its writes with noreply for done, although they may still be in the socket.
func (s *session) receiveWhileStopping() error {
	if waiting, _ := sockets.Peek(rawio.Unwrap(s.client)); !waiting && len(s.in.bytes()) == 0 {
		return os.ErrDeadlineExceeded
	}
	s.client.SetReadDeadline(time.Now().Add(lastRead))
	defer s.client.SetReadDeadline(time.Now())
	return s.readInput()
}
