package members

import "time"

// record is the entry of a peer in the member table.
type record struct {
	name   string
	gossip string // ip:port
	Meta
	reached    Reached // that of Meta
	alive      bool
	aliveSince time.Time // start of the latest period in which it was alive
	diedAt     time.Time // end of that period
	leftAt     time.Time // when it announced that it leaves
	heard      bool      // that announcement has arrived here
	keepsData  bool      // by that announcement
	forGood    bool      // by that announcement
	brokenAt   time.Time // see [Table.NoteBroken]
	formerLeft uint64    // the id of the last replaced instance that had announced its leaving
}

// soonestFailure is the least time in which memberlist detects a failure: three probe intervals.
const soonestFailure = 1500 * time.Millisecond

// left reports whether the member left on purpose, and did not fail. Gossip that was sent before the announcement but
// arrives after it makes the member look alive again. The death that follows comes too soon to be a detected failure,
// so it still counts as leaving.
func (r *record) left() bool {
	return !r.alive && (r.leftAt.After(r.aliveSince) || r.diedAt.Sub(r.leftAt) < soonestFailure)
}

// leaves is left for a member whose death gossip may not have reported yet.
func (r *record) leaves() bool {
	return r.left() || r.leftAt.After(r.aliveSince) || time.Since(r.leftAt) < soonestFailure
}

// Endpoint is the address at which a peer is dialed.
type Endpoint struct {
	Addr string // "" if unknown
	TLS  bool   // it accepts TLS
}

// former is an instance of a peer that the member table no longer lists.
type former struct {
	id        uint64
	gossip    string // ip:port
	wasMember bool   // it belonged to a cluster
	left      bool   // it has announced its exit
}
