package members

import (
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// Update stores the metadata that gossip has of a live member. It returns the id of the previous
// instance that this one replaces, or 0.
func (t *Table) Update(name, gossip string, info Meta) (oldID uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byName[name]
	if r == nil {
		r = &record{name: name}
		t.byName[name] = r
	}
	oldID = r.ID
	if oldID == info.ID || t.byID[oldID] != r {
		oldID = 0 // the id is unchanged, or belongs to another name by now
	}
	if oldID != 0 {
		t.noteFormerLocked(r)
	}
	if oldID != 0 && r.leaves() {
		r.formerLeft = oldID
	}
	delete(t.byID, oldID)
	// A member that announces a change after it left has returned. An update that says it is no longer ready is the
	// exception, as it may arrive after the announcement of leaving.
	returned := r.Meta != info && info.Ready && r.leftAt.After(r.aliveSince)
	if !r.alive || returned {
		r.alive, r.aliveSince = true, time.Now()
	}
	r.Meta, r.reached, r.gossip = info, info.Reach(), gossip
	t.byID[r.ID] = r
	delete(t.unlisted, r.ID)
	t.changedLocked()
	return oldID
}

// ClusterChanged records that a known controller has joined another cluster.
func (t *Table) ClusterChanged(name string, info Meta) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byName[name]; r != nil && r.ID == info.ID && r.Cluster != info.Cluster {
		r.Cluster = info.Cluster
		t.changedLocked()
	}
}

// MarkDead records that a member died or left.
func (t *Table) MarkDead(name string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byName[name]; r != nil && r.alive {
		t.markDeadLocked(r)
	}
}

func (t *Table) markDeadLocked(r *record) {
	r.alive, r.diedAt = false, time.Now()
	t.changedLocked()
	sleep.Wake(t.failed)
	sleep.Wake(t.lost)
}

// MarkDeadExcept marks all peers that memberlist does not list in living as dead.
func (t *Table) MarkDeadExcept(living []*memberlist.Node) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, r := range t.byName {
		if r.alive && !slices.ContainsFunc(living, func(n *memberlist.Node) bool { return n.Name == name }) {
			t.markDeadLocked(r)
		}
	}
}

// DropDead removes members that have been dead for longer than forgetAfter, and returns their ids.
func (t *Table) DropDead() (gone []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, r := range t.byName {
		if !r.alive && time.Since(r.diedAt) > forgetAfter {
			gone = append(gone, t.dropLocked(r)...)
		}
	}
	return gone
}

// Drop removes a dead member, and returns the ids that are obsolete by that. A live member is an error, an unknown name
// is none.
func (t *Table) Drop(name string) (gone []uint64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch r := t.byName[name]; {
	case r == nil:
		return nil, nil
	case r.alive:
		return nil, fmt.Errorf("%s still runs", name)
	default:
		return t.dropLocked(r), nil
	}
}

// dropLocked removes a member, and returns its id unless that belongs to another name by now.
func (t *Table) dropLocked(r *record) (gone []uint64) {
	delete(t.byName, r.name)
	if t.byID[r.ID] == r {
		t.noteFormerLocked(r)
		delete(t.byID, r.ID)
		gone = append(gone, r.ID)
	}
	t.changedLocked()
	return gone
}
