package cluster

import (
	"encoding/binary"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"
)

// departure is the announcement of a member or a replica that leaves.
type departure struct {
	at        time.Time // when it was made
	heard     bool      // from the member itself
	keepsData bool      // see [Member.Stopped]
	forGood   bool      // see [Member.ForGood]
}

// markLeft records that a member announced its leaving.
func (m *members) markLeft(id uint64, d departure) {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.byID[id]
	if r == nil || r.left() || !d.at.After(r.leftAt) {
		return
	}
	// A peer may pass on an announcement that has arrived here, too, and does so without its flags.
	r.heard = d.heard || (r.heard && r.leaves())
	r.keepsData = d.keepsData || (r.keepsData && r.leaves())
	r.forGood = d.forGood || (r.forGood && r.leaves())
	r.leftAt = d.at
	if r.left() {
		m.changedLocked()
	}
}

// leftForGood reports whether the member with a name has announced that it does not return.
func (m *members) leftForGood(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.byName[name]
	return r != nil && r.forGood && r.leaves()
}

// leftAt returns when a controller announced its leaving. left is [Member.Left].
func (m *members) leftAt(id uint64) (at time.Time, left bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.byID[id]; r != nil && r.left() {
		return r.leftAt, true
	}
	return time.Time{}, false
}

// replacedAfterLeaving reports whether a controller had announced its leaving when another instance took its name. After
// a quick restart, that can happen before it is ever [Member.Left].
func (m *members) replacedAfterLeaving(name string, id uint64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := m.byName[name]
	return r != nil && r.formerLeft == id
}

// encodeLeft encodes the members that left, for the exchange with peers: for each, id u64 and
// the milliseconds since then, u64.
func (m *members) encodeLeft() (b []byte) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, r := range m.byID {
		if r.left() {
			b = binary.LittleEndian.AppendUint64(b, id)
			b = binary.LittleEndian.AppendUint64(b, uint64(time.Since(r.leftAt).Milliseconds()))
		}
	}
	return b
}

// mergeLeft merges the result of a peer's encodeLeft. Members that were seen alive since then
// have returned.
func (m *members) mergeLeft(b []byte) {
	for c := (wire.Reader{Rest: b}); len(c.Rest) > 0; {
		id, ago := c.U64(), c.U64()
		if c.Bad || ago > uint64(forgetAfter.Milliseconds()) {
			return
		}
		m.markLeft(id, departure{at: time.Now().Add(-time.Duration(ago) * time.Millisecond)})
	}
}
