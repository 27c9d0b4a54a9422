package session

import (
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/readrule"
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
