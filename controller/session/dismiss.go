package session

import (
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/protocol"
)

// Clients turn to another server when a connection fails, and not when a command does. So a controller that stops, or has
// an outage, dismisses its clients: it resets their connections at the next command that it will not execute.
// The failureRule of that command says what precedes the reset.

// dismissible reports whether a command shows a client that the server works. Load balancers and Dalli test a new
// connection with version; Dalli would connect again for ever if only the command after it failed.
func dismissible(r *protocol.Request) bool {
	return r.Kind == protocol.Op || r.Kind == protocol.Version
}

// dismissAt ends a new batch before the command at index i, and makes the session reset its connection then.
func (s *Session) dismissAt(i int, why error, how farewell) {
	r := &s.work.batch[i]
	if r.Kind == protocol.Op {
		s.tally.op(r, &attune.Result{Status: attune.Failed, Err: why})
	}
	s.n = i
	s.dismissal = &dismissal{alert: how.alert}
	if how.lineEnd != "" {
		s.dismissal.line = []byte("SERVER_ERROR " + why.Error() + how.lineEnd)
	}
}

// Dismiss is called when the controller stops. The session then ends at the next command for which its client awaits a response.
func (s *Session) Dismiss() { s.leaving = true }

// dismissForStop dismisses the client at the first command of a new batch for which it awaits a response.
func (s *Session) dismissForStop() {
	for i := range s.n {
		r := &s.work.batch[i]
		if how := failureRuleOf(r).stopping; dismissible(r) && !how.postponed {
			s.dismissAt(i, failure.Draining, how)
			return
		}
	}
}

// whyCutOff returns why an outage dismisses the clients of the session's port, or else nil.
func (s *Session) whyCutOff(lasted time.Duration) error {
	if lasted < DismissAfter || !s.outage.apart.Load() || s.client.http || s.client.operator {
		return nil
	}
	return s.outage.check(&s.client.port.Reads, lasted) // asked again, so that a controller which is ready dismisses no client
}

// dismissForOutage dismisses the client at the first command of a new batch that an outage keeps from being executed.
func (s *Session) dismissForOutage(lasted time.Duration) {
	why := s.whyCutOff(lasted)
	if why == nil {
		return
	}
	last := slices.IndexFunc(s.work.batch[:s.n], func(r protocol.Request) bool {
		if r.Kind == protocol.Op && r.Hint != nil && shard.IsRead(&r.Op) {
			return s.outage.check(s.client.rule(&r), lasted) != nil
		}
		return dismissible(&r)
	})
	if last >= 0 {
		s.dismissAt(last, why, failureRuleOf(&s.work.batch[last]).cutOff)
	}
}
