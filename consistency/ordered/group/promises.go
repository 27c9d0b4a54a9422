package group

import (
	"math"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/transport/loan"
)

// promise is a read lease as a grantor sees it. Until it ends, the grantor helps no candidate of a later term to win, not
// even itself. If the grantor leads, it also commits no entry after since that the holder has not logged.
type promise struct {
	// All three are 0 in the promise that stands for those of this member's previous process.
	holder, term, nonce uint64

	since  uint64 // the end of the grantor's log when the promise was first made
	length time.Duration
	until  time.Duration // by the Core's clock; if that stands still, the promise only lasts longer
}

// promises are the promises that bind a member.
type promises []promise

// give makes or renews a promise, and returns its since. last is the end of the log.
func (all *promises) give(holder uint64, m leaseMessage, now time.Duration, last uint64) uint64 {
	i := slices.IndexFunc(*all, func(p promise) bool { return p.holder == holder && p.nonce == m.nonce })
	if i < 0 {
		i = len(*all)
		*all = append(*all, promise{holder: holder, term: m.term, nonce: m.nonce, since: last})
	}
	p := &(*all)[i]
	if until := now + loan.WithMargin(m.length); p.length == 0 || until > p.until {
		p.length, p.until = m.length, until
	}
	return p.since
}

// end ends the promises that match.
func (all *promises) end(matches func(promise) bool) { *all = slices.DeleteFunc(*all, matches) }

// forbidElection reports whether a promise was made before the given term.
func (all *promises) forbidElection(term uint64) bool {
	return slices.ContainsFunc(*all, func(p promise) bool { return p.term < term })
}

// commitLimit returns the newest entry that a leader may commit. logged returns the end of a follower's log.
func (all *promises) commitLimit(logged func(id uint64) uint64) uint64 {
	limit := uint64(math.MaxUint64)
	for _, p := range *all {
		if p.holder != 0 {
			limit = min(limit, max(p.since, logged(p.holder)))
		}
	}
	return limit
}

// longest returns the length of the longest lease that is promised.
func (all *promises) longest() (length time.Duration) {
	for _, p := range *all {
		length = max(length, p.length)
	}
	return length
}
