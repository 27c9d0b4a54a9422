package state

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune"
)

// A transfer and the overflow advance the vector by entries without values. The clients of those writes may still wait
// for a second copy, so digests also say up to which version values may be missing.

// maxValueless bounds the entries whose values are watched for. Clients wait only for the newest.
const maxValueless = 4096

// valueless has the newest entries that have arrived without their values.
type valueless struct {
	entries   []valuelessEntry
	unsorted  bool
	forgotten attune.Version // the newest version that did not fit
}

type valuelessEntry struct {
	key     attune.KeyHash
	version attune.Version
}

// sort puts the newest entry last.
func (v *valueless) sort() {
	if v.unsorted {
		slices.SortFunc(v.entries, func(a, b valuelessEntry) int { return cmp.Compare(a.version, b.version) })
		v.unsorted = false
	}
}

// noteIfValueless is called with each entry that was applied without its update.
func (s *State) noteIfValueless(c *attune.Change) {
	v, it := &s.valueless, &c.Item
	lacksValue := !it.Deleted && it.Value == nil
	if !lacksValue || it.Version <= v.forgotten {
		return
	}
	v.entries = append(v.entries, valuelessEntry{c.Key.Hash, it.Version})
	v.unsorted = true
	if len(v.entries) == maxValueless {
		v.sort()
		v.forgotten = v.entries[maxValueless/2-1].version
		v.entries = slices.Delete(v.entries, 0, maxValueless/2)
	}
}

// Valueless returns the newest version whose entry has arrived without its value, and may still lack it; 0 if there is
// none. Versions that are too far ahead for the clock do not count, as they would hold up all later writes.
func (s *State) Valueless() attune.Version {
	v := &s.valueless
	v.sort()
	for i, e := range slices.Backward(v.entries) {
		mayLack := s.HalfInstalled() || s.Replica.Missing.Has(e.key)
		if mayLack && s.Clock.Reached(e.version) {
			return e.version
		}
		v.entries = v.entries[:i]
	}
	v.entries = nil
	if !s.Clock.Reached(v.forgotten) {
		v.forgotten = 0
	}
	return v.forgotten
}
