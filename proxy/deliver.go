package proxy

import (
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/proxy/retry"
)

// deliver sends the client the responses of the first commands that are not pending, and returns the other commands.
func (s *session) deliver(commands []command) (rest []command) {
	for ; len(commands) > 0 && !commands[0].Pending(); commands = commands[1:] {
		switch c := &commands[0]; {
		case c.isLocal():
			s.out.add(c.response)
		case c.Answered():
			s.tally.countResponse(c, c.response)
			s.out.add(s.restore(c, c.response))
		case !c.Failed(): // its response is passed on as it arrives
		case c.kind.version: // Dalli tests a connection so, and would stay away for 30 s
			s.out.add(c.Version(s.port.proxy.o.Version))
		default:
			s.out.add(s.errorFor(c))
		}
	}
	return commands
}

// errorFor returns what the client gets of a command that has failed.
func (s *session) errorFor(c *command) []byte {
	told := s.owe(c, s.explain(c.Fault()))
	s.port.proxy.counts.countFailure(c.Fault())
	s.tally.meter.failed.Add(1)
	s.numbering.keepsSlot = s.numbering.keepsSlot || (c.Writes && c.Fault().LeavesDoubt())
	switch {
	case c.kind.asMiss:
		return nil
	case c.NoReply() && !failure.TookEffect(c.Fault()):
		s.owesError = true
		return nil
	}
	return s.restore(c, c.Error(told.Text))
}

// explain returns a fault as the client gets it: with the cause, if the port knows why it reaches no controller.
func (s *session) explain(f retry.Fault) retry.Fault {
	needsController := f == retry.Alone || f == oldValue
	if needsController && s.port.controllers.IsLoginRefused() {
		return retry.ParseFault(f.Text + ": the controllers refuse the proxy's login") // the same entry of the catalogue
	}
	return f
}

// getsOwedError reports whether the client gets the failure of an earlier write in place of the response to an executed command.
func (s *session) getsOwedError(c *command) bool {
	return s.owesError && c.kind.confirms && c.kind.repeatable
}

// restore returns what the client gets of the last part of a response.
func (s *session) restore(c *command, response []byte) []byte {
	switch {
	case c.kind.asMiss && c.Denied(response):
		return nil
	case s.getsOwedError(c):
		s.owesError = false
		return c.Error(earlierWrite.Text)
	}
	return c.Restore(response)
}

// breakOff abandons the session at a point after which its client must get no response.
func (s *session) breakOff() {
	s.out.flush()
	s.out.broken, s.isAbandoned = true, true
}
