package session

import (
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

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
