package state

import (
	"bytes"

	"github.com/attunekv/attune"
)

// On shared servers, a set that is issued again overwrites the only record of the original:
//
//  1. n1 sets a key with version 10. Beyond a partition, n3 touches the former item with version 11.
//  2. n2 touches the new item with version 20. That change names the record of version 10, and has no value.
//  3. n3 receives the set, and issues it again with version 12. The record now has that version.
//  4. The touch of n2 arrives, and wins. No server has its record.
//
// So n3 keeps the value, and writes the record again in step 4.

// originals holds the sets that were issued again, as they had arrived.
type originals struct {
	byKey  map[attune.KeyHash]attune.Change
	bytes  int // of all that were added
	newest attune.Version
}

// keepOriginal is called with a set that is about to be issued again.
func (s *State) keepOriginal(set attune.Change) {
	size := keptBytes(&set)
	modified := set.Item.Stored == 0 // no record has had this item
	if modified || !s.Replica.Values.Shared() || size > s.notes.limit {
		return
	}
	o := &s.originals
	if o.byKey == nil || o.bytes+size > s.notes.limit {
		*o = originals{byKey: make(map[attune.KeyHash]attune.Change)}
	}
	set.Key.Text = bytes.Clone(set.Key.Text)
	set.Item.Value = bytes.Clone(set.Item.Value)
	o.byKey[set.Key.Hash] = set
	o.bytes += size
	o.newest = max(o.newest, set.Item.Version)
}

// restoreOriginal writes the record of a kept set again, if a change that was just applied names it.
func (s *State) restoreOriginal(c *attune.Change) {
	set, found := s.originals.byKey[c.Key.Hash]
	if found && set.Item.Stored == c.Item.Stored {
		s.Replica.Values.RestoreOver(set.Key, set.Item, c.Item.Version)
		delete(s.originals.byKey, c.Key.Hash)
	}
}

// dropUpTo drops all sets once a horizon has passed them, as the members have then exchanged their updates.
func (o *originals) dropUpTo(horizon attune.Version) {
	if o.newest <= horizon {
		*o = originals{}
	}
}
