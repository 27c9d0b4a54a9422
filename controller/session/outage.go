package session

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// A port that can serve nothing dismisses its clients, as other controllers may serve them. It does not if it reaches a
// majority: the others are then no better off, and some clients stay away long after a reset.

const (
	outageEvery = 250 * time.Millisecond
	// DismissAfter is longer than an election, during which commands had better wait.
	DismissAfter = 3 * time.Second
	// reachTimeout is how long peers may take to respond.
	reachTimeout = time.Second
)

// OutageFunc returns why neither a write nor a read with a rule can be executed, whatever its key; or else nil.
// lasted is for how long no write could be executed. It must not block.
type OutageFunc func(rule *readrule.Rule, lasted time.Duration) error

// outage tracks since when no write can be executed.
type outage struct {
	check OutageFunc
	since atomic.Pointer[time.Time] // nil while some writes can
	apart atomic.Bool               // no majority has responded in this outage, when last asked
	unfit atomic.Bool               // peers can probably execute the writes that fail here: see withNextReply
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
