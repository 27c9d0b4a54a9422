package upstream

import (
	"time"

	"github.com/attunekv/attune/protocol"
)

// state says how useful a controller is. A greater one is better.
type state uint8

const (
	unknown     state = iota // there was no attempt to reach it yet
	unreachable              // there is no standing connection; that of a stopping controller ends first of all
	silent                   // the standing connection is open, but announcements are overdue
	notReady
	inMinority // it is ready, but cannot reach most of the controllers, and so lacks their writes
	ready
)

func (s state) isReady() bool { return s >= inMinority }

// news is the state of a controller, with its details.
type news struct {
	state  state
	since  time.Time
	why    string          // unless its state is the best one
	logins protocol.Logins // empty unless it responds
	keys   protocol.Keys
	// id and members are those of its announcement. id is 0 unless it responds.
	id, members  uint64
	takesReports bool

	// These are zero unless it takes numbered writes.
	once        protocol.Once
	defers      bool // it takes [protocol.Numbering.Defers]
	mixes       bool // see [retry.Status]
	checksReads bool
	clock       uint64    // as announced
	heard       time.Time // when that announcement arrived
	connected   time.Time // when the first standing connection to this process was opened
}

// isOfSameProcess reports whether later continues the clock of n. Each process starts its clock at a random 64-bit number.
func (n *news) isOfSameProcess(later *news) bool {
	const longestGap = 1 << 32 // milliseconds
	return n.once != protocol.OnceNever && later.clock-n.clock < longestGap
}

// clockAt returns a reading that the controller's clock had at the given time, or before.
func (n *news) clockAt(at time.Time) uint64 {
	const margin = 2 // milliseconds, for the rounding and for the drift of the clocks
	return n.clock + uint64(at.Sub(n.heard).Milliseconds()-margin)
}

// sameDistance is the difference of round trips that means nothing, in addition to half of the shorter one.
const sameDistance = 200 * time.Microsecond

// probed is the result of the probes of a controller.
type probed struct {
	refusal   error         // why the last one has failed
	roundTrip time.Duration // the shortest of late
	measured  bool          // roundTrip is known
}

// isWithin reports whether the round trip exceeds the shortest one by at most so many margins.
func (p probed) isWithin(margins int, shortest time.Duration) bool {
	return p.measured && p.roundTrip <= shortest+time.Duration(margins)*(shortest/2+sameDistance)
}
