package members

import (
	"cmp"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// recallFor is how long a dead member may be restarting. It allows for a reboot.
	recallFor = 10 * time.Minute
	// suspectFor is how long a member may be restarting after a connection to it broke. Gossip detects a failure in that time.
	suspectFor = 15 * time.Second
)

// MayBeRestarting returns the members that may soon return without data, the oldest first. rank is the number of other
// live members whose names sort before that of this controller.
func (t *Table) MayBeRestarting() (absent []Member, rank int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var found []*record
	for _, r := range t.byName {
		switch {
		case r.mayBeRestarting():
			found = append(found, r)
		case r.alive && r.name < t.self.Name:
			rank++
		}
	}
	slices.SortFunc(found, func(a, b *record) int { return cmp.Or(a.aliveSince.Compare(b.aliveSince), cmp.Compare(a.name, b.name)) })
	for _, r := range found {
		absent = append(absent, t.memberLocked(r))
	}
	return absent, rank
}

func (r *record) mayBeRestarting() bool {
	switch {
	case r.leaves() && (r.keepsData || r.forGood):
		return false
	case r.alive:
		return time.Since(r.brokenAt) < suspectFor
	}
	return time.Since(r.diedAt) < recallFor
}

// NoteBroken records that a connection to a member broke, or could not be made.
func (t *Table) NoteBroken(id uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byID[id]; r != nil {
		r.brokenAt = time.Now()
		sleep.Wake(t.lost)
	}
}
