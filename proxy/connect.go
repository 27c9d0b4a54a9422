package proxy

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/upstream"
)

// connect makes the session's link lead to the controller of the attempt. reused is false if that link is new. After an error,
// the link may still have to be closed.
func (s *session) connect(a *attempt) (reused bool, err error) {
	r, writes := &s.route, a.Kind != retry.Reads
	reused = r.stayAt(a.At, writes)
	if !reused {
		if settling := r.settling(a.At); settling > 0 {
			sleep.For(s.ctx, settling)
		}
		reused = r.returnHome(a.At, writes)
	}
	needsGreeting := false
	if !reused {
		defer s.noteSlowOpening(a.At, time.Now())
		l := s.openAtOnce(a)
		if l == nil {
			l, err = s.open(*a)
			needsGreeting = writes || r.served
		}
		if err != nil {
			a.At.ProbeSoon()
			return false, err
		}
		r.use(l)
	}
	r.link.wait = wait{ctx: s.ctx, attempt: *a, mayBeSlow: s.round.hasStats}
	if needsGreeting {
		err = s.greet()
	}
	return reused, err
}

// openAtOnce returns a link that costs no round trip, or nil. It is for the first commands of a client, if these can be repeated
// should the controller not serve the link.
func (s *session) openAtOnce(a *attempt) *link {
	isFirst := !s.route.served && a.Turn == retry.First
	isRepeatable := a.Kind == retry.Reads || a.Numbers.Once == protocol.OnceAll
	// A client awaits the result of its own login. Where logins are optional, one is not sure to precede the commands behind it.
	// And a controller may delay a login for seconds, after which it would execute a write that its client has given up.
	loginCanWait := a.Kind == retry.Reads && s.login.User == "" && a.At.AnnouncedLogins() == protocol.RequiredLogins
	if !isFirst || !isRepeatable || !a.At.Responds() {
		return nil
	}
	if !s.isAnonymous() && !loginCanWait {
		return nil
	}
	conn, err := a.At.OpenStream()
	if err != nil {
		return nil
	}
	l := newLink(a.At, conn, &s.port.proxy.memory)
	l.owesLogin = !s.isAnonymous()
	return l
}

// open opens a link. It gives up when the wait for a read would end.
func (s *session) open(a attempt) (*link, error) {
	conn, err := a.At.OpenStream()
	switch {
	case errors.Is(err, upstream.ErrNoTrunk):
		return s.dial(a)
	case err != nil:
		return nil, err
	}
	// The result of the login is awaited like any response, so the link knows when that is waiting for the proxy.
	l := newLink(a.At, conn, &s.port.proxy.memory)
	l.wait = wait{ctx: s.ctx, attempt: a, isGreeting: true}
	if err := l.sendWithLogin(s.login, nil); err != nil {
		l.close()
		return nil, err
	}
	return l, nil
}

// dial is open for a connection of its own.
func (s *session) dial(a attempt) (*link, error) {
	ctx, cancel := context.WithCancel(s.ctx)
	defer cancel()
	watch := pauses.StartStopwatch(time.Now())
	var check func()
	check = func() {
		now := time.Now()
		if a.StopsGreeting(watch.Waited(now), now) != nil {
			cancel()
		} else if ctx.Err() == nil {
			time.AfterFunc(watch.Interval(), check)
		}
	}
	defer time.AfterFunc(checkEvery, check).Stop()
	conn, err := a.At.Open(ctx, s.login)
	if err != nil {
		return nil, err
	}
	return newLink(a.At, conn, &s.port.proxy.memory), nil
}

// greet makes sure that the controller serves a new link. One that hangs, stops or has too many connections may have accepted
// it all the same. It also tells the controller whether the link continues a session, whose reads must not go back in time.
func (s *session) greet() error {
	l := s.route.link
	says := protocol.PlainLink
	if s.route.served {
		says = protocol.ResumedLink
	}
	loginHasShownIt := l.conn.IsStream() && !s.isAnonymous() && says == protocol.PlainLink
	if !loginHasShownIt {
		response, err := l.ask(protocol.VersionRequest(s.login.Binary, says))
		if err != nil {
			return err
		}
		if !s.login.Binary && !bytes.HasPrefix(response, []byte("VERSION ")) {
			return upstream.Unexpected(response)
		}
	}
	if !l.to.Responds() && s.port.controllers.Alternative(l.to) != nil { // it has begun to stop meanwhile
		return retry.ErrSilent
	}
	return nil
}
