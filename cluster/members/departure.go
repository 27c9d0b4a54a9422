package members

import (
	"encoding/binary"
	"time"

	"github.com/attunekv/attune/internal/transport/wire"
)

// Departure is the announcement of a member or a replica that leaves.
type Departure struct {
	At        time.Time // when it was made
	Heard     bool      // from the member itself
	KeepsData bool      // see [Member.Stopped]
	ForGood   bool      // see [Member.ForGood]
}

// MarkLeft records that a member announced its leaving.
func (t *Table) MarkLeft(id uint64, d Departure) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byID[id]
	if r == nil || r.left() || !d.At.After(r.leftAt) {
		return
	}
	// A peer may pass on an announcement that has arrived here, too, and does so without its flags.
	r.heard = d.Heard || (r.heard && r.leaves())
	r.keepsData = d.KeepsData || (r.keepsData && r.leaves())
	r.forGood = d.ForGood || (r.forGood && r.leaves())
	r.leftAt = d.At
	if r.left() {
		t.changedLocked()
	}
}

// LeftForGood reports whether the member with a name has announced that it does not return.
func (t *Table) LeftForGood(name string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byName[name]
	return r != nil && r.forGood && r.leaves()
}

// LeftAt returns when a controller announced its leaving. left is [Member.Left].
func (t *Table) LeftAt(id uint64) (at time.Time, left bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.byID[id]; r != nil && r.left() {
		return r.leftAt, true
	}
	return time.Time{}, false
}

// ReplacedAfterLeaving reports whether a controller had announced its leaving when another instance took its name. After
// a quick restart, that can happen before it is ever [Member.Left].
func (t *Table) ReplacedAfterLeaving(name string, id uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byName[name]
	return r != nil && r.formerLeft == id
}

// EncodeLeft encodes the members that left, for the exchange with peers: for each, id u64 and
// the milliseconds since then, u64.
func (t *Table) EncodeLeft() (b []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, r := range t.byID {
		if r.left() {
			b = binary.LittleEndian.AppendUint64(b, id)
			b = binary.LittleEndian.AppendUint64(b, uint64(time.Since(r.leftAt).Milliseconds()))
		}
	}
	return b
}

// MergeLeft merges the result of a peer's EncodeLeft. Members that were seen alive since then
// have returned.
func (t *Table) MergeLeft(b []byte) {
	for c := (wire.Reader{Rest: b}); len(c.Rest) > 0; {
		id, ago := c.U64(), c.U64()
		if c.Bad || ago > uint64(forgetAfter.Milliseconds()) {
			return
		}
		t.MarkLeft(id, Departure{At: time.Now().Add(-time.Duration(ago) * time.Millisecond)})
	}
}
