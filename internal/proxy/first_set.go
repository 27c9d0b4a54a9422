package proxy

import (
	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/protocol"
)

// This file recognizes the login of a text client that need not log in: see [protocol.Parser.PeekLogin].

// examinesFirstSet reports whether the next command may be such a login.
func (s *session) examinesFirstSet() bool {
	return !s.hasCommands && s.login.user == "" && s.port.clientLogins() == protocol.OptionalLogins
}

// answerFirstSet answers the parsed command, a Kind FirstSet, unless it is an ordinary set. wire is all of that command.
func (s *session) answerFirstSet(wire []byte) (answered bool) {
	s.finishRound()
	r := &s.request
	mayBeUser, surelyUser, err := s.examineName()
	if err == nil && !mayBeUser {
		return false
	}
	if err == nil {
		s.passLinkOn() // it has the login of the proxy
		err = s.adoptLogin()
	}
	switch rejected := isRejection(err); {
	case rejected && (r.MayBeSet() || !surelyUser):
		return false
	case rejected || err == nil:
		s.out.add(r.AppendLogin(nil, !rejected))
	default:
		_, relay := r.MakeLoud(wire, len(wire))
		s.refuse(relay, alone)
	}
	return true
}

// examineName finds out whether the parsed command names a user. A controller of release 0.9.0 does not tell, so only a
// login can show that. As a failed login delays further ones, that is worth trying only for a command that looks like a login.
func (s *session) examineName() (maybe, surely bool, err error) {
	r := &s.request
	if r.HasLoginKey() {
		return true, true, nil
	}
	err = s.atCurrent(func(a *attempt) error {
		response, err := a.askUser(r.User)
		if err != nil {
			a.route.closeLink()
			return err
		}
		known, told := protocol.ParseKnowsUser(response)
		worthTrying := !told && !r.MayBeSet() && a.at.announcedLogins() == protocol.RequiredLogins
		maybe, surely = known || worthTrying, known
		return nil
	})
	if isRejection(err) { // of the proxy's login, which says nothing about the client's
		err = failure.ProxyAlone
	}
	return maybe, surely, err
}

// askUser asks the controller whether it has a user of that name. The response is valid until the link is read again.
func (a *attempt) askUser(name []byte) (response []byte, err error) {
	if _, err := a.connect(); err != nil {
		return nil, err
	}
	return a.ask(protocol.UserQuestion(name), protocol.Relay{})
}
