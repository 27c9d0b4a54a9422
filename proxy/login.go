package proxy

import (
	"bytes"
	"errors"
	"net"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
)

// The proxy has no users. It tries a client's login at a controller, and repeats it on each further link of the session.

// login is what a controller knows of a link before its first command.
type login struct {
	user, password string // empty unless the client has logged in
	binary         bool
}

// access returns the credentials for a new connection. Without a login of the client, they are the present ones of the proxy.
func (p *Proxy) access(l login) client.Access {
	access := p.o.Access
	access.SASL = l.binary
	if l.user != "" {
		access.User, access.Password = l.user, l.password
	} else if p.o.Password != nil {
		access.Password = p.o.Password()
	}
	return access
}

// isAnonymous reports whether the links of the session are opened without a login.
func (s *session) isAnonymous() bool { return s.login.user == "" && s.port.proxy.o.Access.User == "" }

// expectLogins prepares the parser for the logins that the controllers take. It is called when the first input has arrived.
func (s *session) expectLogins() {
	switch s.port.clientLogins() {
	case protocol.RequiredLogins:
		s.parser.RequireLogin()
	case protocol.OptionalLogins:
		s.parser.OfferLogin()
	}
	s.login.binary = protocol.IsBinary(s.in.bytes())
}

// lacksLogin reports whether the controllers have begun to require a login after the session began without one. They end
// such a connection, and so does the proxy.
func (s *session) lacksLogin() bool {
	return s.isAnonymous() && !s.parser.Locked() && s.port.clientLogins() == protocol.RequiredLogins
}

// isRejection reports whether err says that a login is not valid.
func isRejection(err error) bool {
	_, rejected := errors.AsType[*client.LoginError](err)
	return rejected
}

// rejectsClient reports whether err says that the client's own login is not valid.
func (s *session) rejectsClient(err error) bool { return isRejection(err) && s.login.user != "" }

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
	if err != nil && !isRejection(err) {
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
	s.login.user, s.login.password = string(s.request.User), string(s.request.Password)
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
		if c := s.port.current.Load(); c != nil {
			// A controller delays logins after a wrong password, so slowness is no reason to leave it.
			err = try(new(retry.Single(s.port, c, retry.Reads, began)))
		}
		if err == nil || isRejection(err) || !sleep.For(s.ctx, retry.Pause) {
			break
		}
	}
	return err
}

// sendWithLogin sends a login, if there is one, and any reads in one write, and waits for the response to the login. After an error, the link must be closed.
func (l *link) sendWithLogin(as login, segments [][]byte) error {
	l.owesLogin = false
	_, err := l.to.logIn(l.wait.ctx, loginAhead{l.conn, l, segments}, as)
	return err
}

// loginAhead is a link as its login uses it. The link keeps the control of its deadlines, and of its end.
type loginAhead struct {
	net.Conn
	link     *link
	requests [][]byte
}

func (c loginAhead) Write(login []byte) (int, error) {
	c.link.send(append([][]byte{bytes.Clone(login)}, c.requests...))
	return len(login), nil
}

func (c loginAhead) Read(b []byte) (int, error) {
	in := &c.link.in
	if len(in.bytes()) == 0 {
		if err := in.fill(c.link); err != nil {
			return 0, err
		}
	}
	if isRefusal(in.bytes()) {
		return 0, errTooManyConnections
	}
	return copy(b, in.take(min(len(b), len(in.bytes())))), nil
}

func (loginAhead) SetDeadline(time.Time) error { return nil }
func (loginAhead) Close() error                { return nil }
