package session

import (
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

// failureRule says how a failure reaches the client of a command.
type failureRule struct {
	failed   report   // the command has failed, and the connection goes on
	stopping farewell // the controller stops
	cutOff   farewell // the controller is cut off, and can serve nothing
}

// The table of failure rules. docs/reference/protocol.md has it for users, and docs/design/server.md names the clients that other
// rules would break.
var (
	multiGetRule  = failureRule{failed: asMiss, stopping: farewell{}, cutOff: farewell{}}
	textReadRule  = failureRule{failed: asError, stopping: farewell{}, cutOff: farewell{alert: true}}
	textWriteRule = failureRule{failed: asError, stopping: farewell{lineEnd: "\r\n"}, cutOff: farewell{lineEnd: "\n", alert: true}}
	noReplyRule   = failureRule{failed: withNextReply, stopping: farewell{postponed: true}, cutOff: farewell{alert: true}}
	otherRule     = failureRule{failed: asError, stopping: farewell{}, cutOff: farewell{}}
)

func failureRuleOf(r *protocol.Request) *failureRule {
	switch {
	case r.Kind != protocol.Op:
		return &otherRule
	case r.QuietWithKey() && shard.OnlyReads(&r.Op):
		return &multiGetRule
	case r.Binary() || r.Meta():
		return &otherRule
	case r.NoReply():
		return &noReplyRule
	case shard.IsRead(&r.Op):
		return &textReadRule
	}
	return &textWriteRule
}

// report is a way to tell a client that its command has failed.
type report uint8

const (
	asError report = iota
	// asMiss sends nothing, also if the command is denied. Dalli would take an error for the end of its multi-get, and the
	// remaining values for the responses to its next commands.
	asMiss
	// withNextReply gives failure.EarlierWrite to the next command that can get an error. Closing the connection would
	// lose the writes that follow. Only a controller that is unfit resets it: further writes would fail there, too, and
	// nothing else makes pymemcache turn to the peers.
	withNextReply
)

// farewell is what a client gets before its connection is reset. The zero value is only the reset.
type farewell struct {
	// lineEnd ends an error line, from which the Go client learns that it may repeat the write. If it is empty, there is
	// no line. pymemcache stays with a server that has sent a complete one, for as long as it can connect.
	lineEnd string
	// alert is set if a TLS connection gets a fatal alert in place of close_notify.
	alert bool
	// postponed is set if the command is executed, as the client takes it for done, and a later one gets the reset.
	postponed bool
}

// isError reports whether a valid command has failed.
func isError(res *attune.Result) bool {
	return res.Status == attune.Failed || res.Status == attune.OutOfMemory
}

// applyFailureRule replaces the result of an Op with the one that its client is to get.
func (s *Session) applyFailureRule(r *protocol.Request, res *attune.Result) {
	switch failureRuleOf(r).failed {
	case asMiss:
		if isError(res) {
			s.tally.add(FailedAsMiss, 1)
			*res = attune.Result{Status: attune.Miss}
		}
	case withNextReply:
		// A lack of memory stays silent, as in memcached.
		if res.Status == attune.Failed && !failure.TookEffect(res.Err) {
			s.owesError = true
		}
	case asError:
		if s.owesError && !r.TooLarge { // the response to a value that is too large ignores the result
			s.owesError = false
			*res = attune.Result{Status: attune.Failed, Err: failure.EarlierWrite}
		}
	}
}

// rejectForEarlierWrite gives the error that the session owes to the first command of a new batch that awaits a reply, if
// that must not be executed without its result. Its client would hold a lock unawares, or count twice.
func (s *Session) rejectForEarlierWrite() {
	i := slices.IndexFunc(s.work.batch[:s.n], func(r protocol.Request) bool { return !r.NoReply() })
	if i < 0 {
		return
	}
	switch r := &s.work.batch[i]; {
	case s.owesReset():
		s.dismissAt(i, failure.EarlierWrite, unfitFarewell)
	case r.Kind == protocol.Op && !r.IsRepeatable():
		s.tally.op(r, &attune.Result{Status: attune.Failed, Err: failure.EarlierWrite})
		r.RejectText(failure.EarlierWrite)
		s.owesError = false
	}
}

// unfitFarewell precedes the reset that a session owes.
var unfitFarewell = farewell{alert: true}

// owesReset reports whether a failed write with noreply ends the connection. The session executes the writes with noreply
// that it has received, and resets the connection when its input is used up, or at a command that awaits a reply.
func (s *Session) owesReset() bool { return s.owesError && s.outage.unfit.Load() }

// resetForEarlierWrite makes the reset that the session owes.
func (s *Session) resetForEarlierWrite() Want {
	s.dismissal = &dismissal{alert: unfitFarewell.alert}
	return WantClose
}

// wouldHideError reports whether a command, such as mn, gets a response that suggests success, and has no place for the
// error that the session owes. Those that the parser answers do not count, as most get an error of their own.
func (s *Session) wouldHideError(r *protocol.Request) bool {
	switch r.Kind {
	case protocol.Op, protocol.Reply:
		return false
	case protocol.End:
		return !s.failed
	}
	return !r.NoReply()
}
