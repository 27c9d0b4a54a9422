package proxy

import (
	"time"

	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/sockets"
	"github.com/attunekv/attune/proxy/upstream"
)

// A write that a failure has delayed must not be executed once its client has given it up. But a socket does not tell a client that has
// hung up from one that has closed only its sending side, as in echo flush_all | nc. Only the time of the close does.

const (
	// noticeableDelay is the time for a round after which its client may have given up.
	noticeableDelay = 100 * time.Millisecond
	// slowOpening replaces it for the opening of a link, as the hash of a password can take some tenths of a second.
	slowOpening = 500 * time.Millisecond
	// openingTrips is how many round trips a new link can take: for TCP, TLS, the login and the greeting.
	openingTrips = 4
	// promptClose is the time after its input within which a client that closes has not waited for the responses, and so has
	// not given up. It is shorter than even the short timeouts of clients.
	promptClose = 4 * time.Millisecond
)

// delay remembers that a failure has kept a client waiting. It then concerns the input that the session has, and that which
// has waited in the socket.
type delay struct{ inputs int }

func (d *delay) note()       { d.inputs = 2 }
func (d *delay) noted() bool { return d.inputs > 0 }

// noteSlowOpening notes a delay if a new link, begun at the given time, has taken longer than its distance explains. After a
// wrong password, a controller delays logins for seconds. Until a probe has measured the distance, that may explain any time.
func (s *session) noteSlowOpening(to *upstream.Controller, began time.Time) {
	roundTrip, measured := to.RoundTrip()
	if measured && time.Since(began) > slowOpening+openingTrips*roundTrip {
		s.delay.note()
	}
}

// ageDelay is called when the present input is used up, before the client gets the last responses to it.
func (s *session) ageDelay() {
	if !s.delay.noted() {
		return
	}
	s.delay.inputs--
	if waiting, _ := sockets.Peek(rawio.Unwrap(s.client)); !waiting {
		s.delay = delay{}
	}
}

// watchForClose is called when input has arrived. It sets closedPromptly if the client closes just after its first commands.
func (s *session) watchForClose() {
	switch {
	case s.route.served: // a client that has awaited responses may also cancel a request at once
	case s.delay.noted(): // the input is older than it seems
	case s.closeWatch == nil:
		s.closeWatch = time.AfterFunc(promptClose, func() { s.closedPromptly.Store(sockets.PeerHasClosed(rawio.Unwrap(s.client))) })
	default:
		s.closeWatch.Reset(promptClose)
	}
}

func (s *session) stopWatchingForClose() {
	if s.closeWatch != nil {
		s.closeWatch.Stop()
	}
}

// clientGaveUp reports whether a failure has delayed the writes of the round, and their client has hung up meanwhile.
func (s *session) clientGaveUp() bool {
	if !s.round.writes || !s.delay.noted() || s.closedPromptly.Load() {
		return false
	}
	_, hungUp := sockets.Peek(rawio.Unwrap(s.client))
	return hungUp
}
