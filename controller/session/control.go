package session

import (
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/protocol"
)

// control executes a command that is not an Op.
func (s *Session) control(r *protocol.Request) {
	switch r.Kind {
	case protocol.Reply:
		if r.Omitted {
			s.tally.add(FailedAsMiss, 1)
			return
		}
		if r.TooLarge {
			s.tally.op(r, nil)
		}
		if r.TooLarge && s.logs {
			s.keylog.Command(r, nil, s.connection, s.exec.Now)
		}
		if r.Moot && s.failed {
			return
		}
		if r.Undo || r.Moot {
			s.out.undo(s.reply)
		}
		s.failed = s.failed || r.Moot
		s.out.grew(r.AppendReply(s.out.buf))
	case protocol.End, protocol.Noop:
		s.out.grew(r.AppendReply(s.out.buf))
	case protocol.Version:
		s.answerVersion(r)
	case protocol.Stats, protocol.Shutdown, protocol.Dump, protocol.Config, protocol.RefreshCerts, protocol.Watch, protocol.Readiness, protocol.Borrow, protocol.Members, protocol.Report:
		s.inspect(r)
	case protocol.Trunk:
		s.answerTrunk()
	case protocol.Login:
		s.login(r)
	case protocol.FirstSet:
		s.answerFirstSet(r)
	case protocol.Quit:
		s.closing = true
		s.n = s.next + 1 // later commands are not executed
		s.out.grew(r.AppendReply(s.out.buf))
	}
}

// answerVersion answers the command version, by which a proxy also asks for a user, or says that it continues a session.
func (s *Session) answerVersion(r *protocol.Request) {
	switch r.Link {
	case protocol.AskingLink:
		s.answerUserQuestion(r)
		return
	case protocol.ResumedLink:
		s.client.resumes = true
	}
	s.out.grew(r.AppendVersion(s.out.buf, config.MemcachedVersion))
}

// answerTrunk ends the session, and has its connection become a trunk. The proxy sends nothing more before this response.
func (s *Session) answerTrunk() {
	s.closing, s.becomesTrunk = true, true
	s.n = s.next + 1 // later commands are not executed
	s.out.grew(append(s.out.buf, protocol.TrunkResponse...))
}
