package cluster

import (
	"maps"
	"time"
)

// The search for peers asks the table whom to contact, and how often.

// countAlive returns the number of live members without this one.
func (m *members) countAlive() (alive int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.byName {
		if r.alive {
			alive++
		}
	}
	return alive
}

// lastFailure returns when the last of the failed members died, or zero if there is none.
func (m *members) lastFailure() (last time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.byName {
		if !r.alive && !r.left() && r.diedAt.After(last) {
			last = r.diedAt
		}
	}
	return last
}

// addresses returns the gossip addresses of all members without this one.
func (m *members) addresses() (alive, dead []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for r := range maps.Values(m.byName) {
		if r.alive {
			alive = append(alive, r.gossip)
		} else {
			dead = append(dead, r.gossip)
		}
	}
	return alive, dead
}

// addressWithGoal returns the gossip address of some live peer that has a goal and no cluster yet, or "".
func (m *members) addressWithGoal() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.byName {
		if r.alive && r.cluster == 0 && r.goal != 0 {
			return r.gossip
		}
	}
	return ""
}
