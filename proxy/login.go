package proxy

import (
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/upstream"
)

// The proxy has no users. It tries a client's login at a controller, and repeats it on each further link of the session.

// expectLogins prepares the parser for the logins that the controllers take. It is called when the first input has arrived.
func (s *session) expectLogins() {
	switch s.port.controllers.ClientLogins() {
	case protocol.RequiredLogins:
		s.parser.RequireLogin()
	case protocol.OptionalLogins:
		s.parser.OfferLogin()
	}
	s.login.Binary = protocol.IsBinary(s.in.bytes())
}

// logIn answers the parsed login.
func (s *session) logIn() {
	s.finishRound()
	r := &s.request
	if r.User == nil { // an unsupported mechanism, after which the client may try another
		s.out.add(r.AppendLogin(nil, false))
		return
	}
	if !s.answerLogin(s.adoptLogin()) {
		s.out.add(r.AppendError(nil, s.explain(retry.Alone).Text))
	}
}

// answerLogin answers the parsed login if err is nil or a rejection, and reports whether it has. A rejection ends the session, as
// in memcached.
func (s *session) answerLogin(err error) bool {
	if err != nil && !upstream.IsRejection(err) {
		return false
	}
	s.out.add(s.request.AppendLogin(nil, err == nil))
	s.ended = s.ended || err != nil
	return true
}

// adoptLogin opens a link with the user and the password of the parsed command. If that works, they are the session's login.
func (s *session) adoptLogin() error {
	if len(s.request.User) == 0 { // the link would get the login of the proxy
		return new(client.LoginError)
	}
	before := s.login
	s.route.closeAll()
	s.login.User, s.login.Password = string(s.request.User), string(s.request.Password)
	err := s.atCurrent(func(a *attempt) error {
		_, err := s.connect(a)
		return err
	})
	if err != nil {
		s.route.closeAll()
		s.login = before
		return err
	}
	s.parser.LoggedIn()
	s.joinMeter()
	s.awaitEarlierDebts()
	return nil
}

// awaitEarlierDebts is called when the session has got its login. The debts of that user can now be paid, and must be known before
// the first command.
func (s *session) awaitEarlierDebts() { s.port.debts.NoteLogin(s.debtor()) }

// atCurrent calls try for the current controller until it succeeds, a login is rejected, or patience has run out.
func (s *session) atCurrent(try func(*attempt) error) error {
	err, began := failure.ProxyAlone, time.Now()
	for time.Since(began) < retry.Patience {
		if c := s.port.controllers.Current(); c != nil {
			// A controller delays logins after a wrong password, so slowness is no reason to leave it.
			err = try(new(retry.Single(s.port.controllers, c, retry.Reads, began)))
		}
		if err == nil || upstream.IsRejection(err) || !sleep.For(s.ctx, retry.Pause) {
			break
		}
	}
	return err
}

// joinMeter makes the session count for its present login.
func (s *session) joinMeter() {
	s.leaveMeter()
	s.tally.meter = s.port.meters.join(s.login)
}

func (s *session) leaveMeter() {
	s.tally.flush()
	s.port.meters.leave(s.tally.meter)
}
