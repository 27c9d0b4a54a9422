package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// update stores the metadata that gossip has of a live member. It returns the id of the previous
// instance that this one replaces, or 0.
func (m *members) update(name, gossip string, info meta) (oldID uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.byName[name]
	if r == nil {
		r = &record{name: name}
		m.byName[name] = r
	}
	oldID = r.id
	if oldID == info.id || m.byID[oldID] != r {
		oldID = 0 // the id is unchanged, or belongs to another name by now
	}
	if oldID != 0 {
		m.noteFormerLocked(r)
	}
	if oldID != 0 && r.leaves() {
		r.formerLeft = oldID
	}
	delete(m.byID, oldID)
	// A member that announces a change after it left has returned. An update that says it is no longer ready is the
	// exception, as it may arrive after the announcement of leaving.
	returned := r.meta != info && info.ready && r.leftAt.After(r.aliveSince)
	if !r.alive || returned {
		r.alive, r.aliveSince = true, time.Now()
	}
	r.meta, r.reached, r.gossip = info, info.reach(), gossip
	m.byID[r.id] = r
	delete(m.unlisted, r.id)
	m.changedLocked()
	return oldID
}

// clusterChanged records that a known controller has joined another cluster.
func (m *members) clusterChanged(name string, info meta) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byName[name]; r != nil && r.id == info.id && r.cluster != info.cluster {
		r.cluster = info.cluster
		m.changedLocked()
	}
}

// markDead records that a member died or left.
func (m *members) markDead(name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byName[name]; r != nil && r.alive {
		m.markDeadLocked(r)
	}
}

func (m *members) markDeadLocked(r *record) {
	r.alive, r.diedAt = false, time.Now()
	m.changedLocked()
	sleep.Wake(m.failed)
	sleep.Wake(m.lost)
}

// markDeadExcept marks all peers that memberlist does not list in living as dead.
func (m *members) markDeadExcept(living []*memberlist.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, r := range m.byName {
		if r.alive && !slices.ContainsFunc(living, func(n *memberlist.Node) bool { return n.Name == name }) {
			m.markDeadLocked(r)
		}
	}
}

// dropDead removes members that have been dead for longer than forgetAfter, and returns their ids.
func (m *members) dropDead() (gone []uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, r := range m.byName {
		if !r.alive && time.Since(r.diedAt) > forgetAfter {
			gone = append(gone, m.dropLocked(r)...)
		}
	}
	return gone
}

// drop removes a dead member, and returns the ids that are obsolete by that. A live member is an error, an unknown name
// is none.
func (m *members) drop(name string) (gone []uint64, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch r := m.byName[name]; {
	case r == nil:
		return nil, nil
	case r.alive:
		return nil, fmt.Errorf("%s still runs", name)
	default:
		return m.dropLocked(r), nil
	}
}

// dropLocked removes a member, and returns its id unless that belongs to another name by now.
func (m *members) dropLocked(r *record) (gone []uint64) {
	delete(m.byName, r.name)
	if m.byID[r.id] == r {
		m.noteFormerLocked(r)
		delete(m.byID, r.id)
		gone = append(gone, r.id)
	}
	m.changedLocked()
	return gone
}
