package members

import (
	"maps"
	"time"
)

// The search for peers asks the table whom to contact, and how often.

// CountAlive returns the number of live members without this one.
func (t *Table) CountAlive() (alive int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.byName {
		if r.alive {
			alive++
		}
	}
	return alive
}

// LastFailure returns when the last of the failed members died, or zero if there is none.
func (t *Table) LastFailure() (last time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.byName {
		if !r.alive && !r.left() && r.diedAt.After(last) {
			last = r.diedAt
		}
	}
	return last
}

// Addresses returns the gossip addresses of all members without this one.
func (t *Table) Addresses() (alive, dead []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for r := range maps.Values(t.byName) {
		if r.alive {
			alive = append(alive, r.gossip)
		} else {
			dead = append(dead, r.gossip)
		}
	}
	return alive, dead
}

// AddressWithGoal returns the gossip address of some live peer that has a goal and no cluster yet, or "".
func (t *Table) AddressWithGoal() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.byName {
		if r.alive && r.Cluster == 0 && r.Goal != 0 {
			return r.gossip
		}
	}
	return ""
}
