package state

import (
	"time"

	"github.com/attunekv/attune"
)

// A missed set may wait for longer than the next command of its client can:
//
//  1. n1 sets a counter to 0. The owner has not received that, and executes an add.
//  2. The set arrives. It waits for n3, which hangs, and may have deleted the key between the two.
//  3. The client of n1 increments the counter. That is decided on the added item.
//  4. n3 had no delete, so the set is issued again. That must not undo the increment.
//
// In step 3 the owner cannot know which of the two items will stay. So the command takes effect on both.

// Follow applies an op, whose conditional change was just published, to the set of its key that waits.
func (s *State) Follow(op *attune.Op, now time.Duration) {
	m := s.missed.waiting[op.Key.Hash]
	if m == nil {
		return
	}
	item, unix := m.Item, s.Clock.At(now)
	if m.modified != nil {
		item = *m.modified
	}
	switch {
	case !item.Live(unix):
	case op.Mode.Has(attune.IfCAS), op.Verb == attune.Append, op.Verb == attune.Prepend:
		// It counts as earlier than the set, and so must the commands before it. A cas has named the other item; for
		// appends see docs/design/rejected.md.
		s.missed.modify(m, nil)
	case op.Verb == attune.Replace: // the result is the same on both
		m.repeated = true
		delete(s.missed.waiting, op.Key.Hash)
	case op.Verb == attune.Incr, op.Verb == attune.Decr:
		if counted, _ := op.Decide(&item, unix, nil); !counted.None() {
			counted.Item.Version = item.Version
			counted.Item.CAS = 0 // one that the client has chosen names the other item
			s.missed.modify(m, &counted.Item)
		}
	case op.Verb == attune.Touch, op.Verb == attune.Get && op.Mode.Has(attune.Retime):
		item.Expires = attune.Deadline(op.Exptime, unix)
		s.missed.modify(m, &item)
	}
}

// modifiedBytes returns the memory of [missedSet.modified].
func modifiedBytes(item *attune.Item) int {
	const itemBytes = 96
	switch {
	case item == nil:
		return 0
	case item.Stored != 0: // it shares the value of the set
		return itemBytes
	}
	return itemBytes + len(item.Value)
}

// modify sets the item with which a queued set is issued again. With nil, that is its own.
func (q *missedSets) modify(m *missedSet, item *attune.Item) {
	q.bytes += modifiedBytes(item) - modifiedBytes(m.modified)
	m.modified = item
}

// repeatModified is repeat for a queued set.
func (s *State) repeatModified(m *missedSet, now time.Duration) {
	set := m.Change
	// A touch must not save a set that has expired: the added item then stays, and may be a lock.
	modified := m.modified != nil && set.Item.Live(s.Clock.At(now))
	if modified && s.missed.waiting[set.Key.Hash] == m && s.SetWaits(set.Key.Hash) {
		s.keepOriginal(set)
		set.Item = *m.modified
		set.Item.Stored = 0
	}
	s.repeat(&set, now)
}
