package index

import (
	"sync/atomic"

	"github.com/attunekv/attune"
)

// The methods of this file change entries, and keep the totals and the views right. The caller holds the segment's lock.

// Edit is a change of one entry that has begun. The totals leave out the size of that entry until [Index.Commit].
type Edit struct {
	added, wasBare bool
	position       uint32
	wasDue         uint64
}

// Add begins an Edit of a new entry, for a hash that has none. It may move the other entries of s in memory.
func (x *Index) Add(s *Segment, h attune.KeyHash) (*Entry, Edit) {
	e := s.insert(h)
	x.Account(s)
	return e, Edit{added: true, position: s.n - 1, wasDue: MaxTime}
}

// Change begins an Edit of e, the entry at position i.
func (x *Index) Change(s *Segment, e *Entry, i uint32) Edit {
	s.BeforeChange(i)
	x.countBytes(s, e, -1)
	x.countExpiring(e, -1)
	return Edit{wasBare: e.Bare(), position: i, wasDue: e.due()}
}

// Set makes e the entry of an item, during an Edit. Its use, Fetched and Record stay.
func (x *Index) Set(s *Segment, e *Entry, it *attune.Item, keyLen int) {
	had := e.hasOrigin()
	s.set(e, it, keyLen)
	if e.hasOrigin() != had {
		x.Account(s)
	}
}

// SetTombstone makes e a tombstone, during an Edit.
func (x *Index) SetTombstone(s *Segment, e *Entry, m Mark) {
	s.setTombstone(e, m)
	x.Account(s)
}

// Commit ends an Edit of e.
func (x *Index) Commit(s *Segment, e *Entry, edit Edit) {
	x.countBytes(s, e, 1)
	x.countExpiring(e, 1)
	if e.due() < edit.wasDue { // most overwrites avoid the cache miss
		s.lowerBounds(edit.position)
	}
	switch bare := e.Bare(); {
	case edit.added:
		x.number(bare).Add(1)
	case bare != edit.wasBare: // an overwrite avoids these contended counters
		x.number(edit.wasBare).Add(-1)
		x.number(bare).Add(1)
	}
}

// SetKeyLen sets the length of the key of the item at position i, if only its hash was known.
func (x *Index) SetKeyLen(s *Segment, e *Entry, i uint32, length int) {
	if e.KeyLen() == 0 {
		s.BeforeChange(i)
		x.countBytes(s, e, -1)
		e.meta |= uint64(length&0xff) << keyShift
		x.countBytes(s, e, 1)
	}
}

// SetFreed makes the expired or flushed item at position i bare. No replicated state changes.
func (x *Index) SetFreed(s *Segment, e *Entry, i uint32) {
	edit := x.Change(s, e, i)
	e.makeFreed()
	x.Commit(s, e, edit)
}

// Remove removes the entry at position i, and moves the last one of s there. Its Record must have been released.
func (x *Index) Remove(s *Segment, i uint32) {
	x.count(s, s.At(i), -1)
	s.remove(i)
	x.Account(s)
}

// count adds (1) or subtracts (-1) e in the totals.
func (x *Index) count(s *Segment, e *Entry, by int64) {
	x.countBytes(s, e, by)
	x.countExpiring(e, by)
	x.number(e.Bare()).Add(by)
}

// countBytes adds (1) or subtracts (-1) the key and the value of e in the totals.
func (x *Index) countBytes(s *Segment, e *Entry, by int64) {
	s.Bytes += by * e.Bytes()
	if x.cost != nil && !e.Bare() { // other backends avoid this counter, which all cores would write
		x.backendUsage.Add(by * x.cost(e.KeyLen(), e.Size()))
	}
}

// countExpiring adds by to expiring if e has an expiry.
func (x *Index) countExpiring(e *Entry, by int64) {
	if e.Expires() == 0 {
		return
	}
	x.expiring.Add(by)
	if by > 0 {
		lower(&x.soonest, e.due())
	}
}

// number returns the counter of the entries without bytes if bare is set, and otherwise of those with bytes.
func (x *Index) number(bare bool) *atomic.Int64 {
	if bare {
		return &x.bare
	}
	return &x.items
}

// Account brings the size of the index up to date after s grew or shrank.
func (x *Index) Account(s *Segment) {
	if m := s.Memory(); m != s.counted {
		x.size.Add(m - s.counted)
		s.counted = m
	}
}
