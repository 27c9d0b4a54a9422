package session

import (
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/protocol"
)

// login handles an authentication request. A hash takes about 50 ms, so slow checks are detached from the event loop, like long responses.
func (s *Session) login(r *protocol.Request) {
	l := s.client.logins
	if r.User == nil { // an unsupported mechanism, or a malformed message
		l.Count(false)
		s.out.grew(r.AppendLogin(s.out.buf, false))
		return
	}
	if user, sure := l.Quick(s.client.remote, r.User, r.Password); sure {
		s.out.grew(s.concludeLogin(s.out.buf, r, user, s.next+1))
		return
	}
	s.detached = func(emit func([]byte) error) error {
		user, err := l.Check(s.client.remote, r.User, r.Password, s.env.Draining.Load)
		if err != nil {
			return err // this ends the connection; clients would take an error for a wrong password
		}
		return emit(s.concludeLogin(nil, r, user, s.next))
	}
}

// concludeLogin gives the session its user, and appends the response to the login. If user is nil, the connection ends, as in
// memcached. later is the index of the command after the login.
func (s *Session) concludeLogin(dst []byte, r *protocol.Request, user *users.User, later int) []byte {
	if user == nil {
		s.closing, s.n = true, later // a client that needs no login must not go on with other rights than it has asked for
	} else {
		s.offersLogin = false
		s.parser.LoggedIn()
		s.maxBatch = shard.BatchSize
		s.setUser(user)
	}
	return r.AppendLogin(dst, user != nil)
}

// setUser sets the session's user.
func (s *Session) setUser(user *users.User) {
	s.client.user, s.client.limited = user, user.Limited()
	s.nameClient()
}
