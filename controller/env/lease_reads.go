package env

import "sync/atomic"

// LeaseReads counts the keys that were read at linearizable while read-lease was set. It has a stripe for each event
// loop, so that cores do not compete for cache lines.
type LeaseReads [64]struct {
	local, rounds atomic.Uint64
	_             [112]byte
}

// Count counts a key, which was read by a lease if local is set, and otherwise after a round.
func (r *LeaseReads) Count(stripe uint8, local bool) {
	if s := &r[int(stripe)%len(r)]; local {
		s.local.Add(1)
	} else {
		s.rounds.Add(1)
	}
}

// Totals returns both counts since the start.
func (r *LeaseReads) Totals() (local, rounds uint64) {
	for i := range r {
		local += r[i].local.Load()
		rounds += r[i].rounds.Load()
	}
	return local, rounds
}
