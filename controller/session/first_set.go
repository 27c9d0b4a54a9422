package session

import (
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// This file recognizes the login of a text client that need not log in: see [protocol.Parser.PeekLogin]. A controller
// does that for anonymous clients. A proxy does it itself, as it must repeat the login on each link.

// keepsOffer reports whether the command after r may still be such a login.
func keepsOffer(r *protocol.Request) bool {
	_, isNumbering := r.Numbering()
	return isNumbering || (r.Kind == protocol.Version && r.Link == protocol.PlainLink)
}

// parseFirstSet makes the next command a batch of its own if it is surely a login, or its value begins with the name of a user. It
// stays in the input until it has proved to be a login. If stop is set, parse must return more.
func (s *Session) parseFirstSet(buf []byte, r *protocol.Request) (stop, more bool) {
	switch size := s.parser.PeekLogin(buf, r); {
	case size > len(buf):
		return true, false
	case size == 0, !r.IsSurelyLogin() && s.client.logins.Users().Known(r.User) == "":
		return false, false
	case s.n == 0:
		s.n, s.maxBatch = 1, 1
	}
	return true, true
}

// answerFirstSet answers a Kind FirstSet if it is a login. Otherwise it is parsed again, as a set.
func (s *Session) answerFirstSet(r *protocol.Request) {
	s.maxBatch = shard.BatchSize
	if r.IsSurelyLogin() {
		s.skip = r.Skip
		s.login(r)
		return
	}
	s.detached = func(emit func([]byte) error) error {
		user := s.client.logins.Guess(s.client.remote, r.User, r.Password)
		if user == nil {
			s.offersLogin = false
			return nil
		}
		s.client.logins.Count(true)
		s.skip = r.Skip
		return emit(s.concludeLogin(nil, r, user, s.next))
	}
}

// answerUserQuestion answers a [protocol.Request.UserQuestion].
func (s *Session) answerUserQuestion(r *protocol.Request) {
	l := s.client.logins
	known := l.Users() != nil && l.Users().Known(r.User) != ""
	if !known || len(r.Password) == 0 {
		s.out.grew(r.AppendKnowsUser(s.out.buf, known))
		return
	}
	s.detached = func(emit func([]byte) error) error {
		return emit(r.AppendKnowsUser(nil, l.Guess(s.client.remote, r.User, r.Password) != nil))
	}
}
