package index

import (
	"math"
	"slices"
)

// View is a segment as it was at one moment, by copy-on-write. Each entry of that moment is pending
// until it is taken, which happens once: by the reader of the view, or by preserve before the entry
// changes. The segment's lock guards the view.
type View struct {
	of *Segment // holds the pending entries
	// preserve copies what the reader needs of an entry. If it is nil, an entry stays pending until it is removed.
	preserve func(*Segment, *Entry)

	n     uint32   // no position from n on is pending
	taken []uint64 // a bit per position; nil until the first one is set
	pos   uint32   // next continues below this position
}

// Open makes v a view of the segment as it is now.
func (s *Segment) Open(v *View, preserve func(*Segment, *Entry)) {
	*v = View{of: s, preserve: preserve, n: s.n, pos: s.n}
	s.views = append(s.views, v)
}

// openEmpty makes v a view in which only those entries are pending that are passed to include.
func (s *Segment) openEmpty(v *View, preserve func(*Segment, *Entry)) {
	s.Open(v, preserve)
	v.taken = slices.Repeat([]uint64{math.MaxUint64}, int(v.n+63)/64)
}

// Include makes the entry at position i pending. It reports false if the position was added after the view was opened.
func (v *View) Include(i uint32) bool {
	if i < v.n {
		v.taken[i/64] &^= 1 << (i % 64)
	}
	return i < v.n
}

// Mark is like include, also for positions that were added after openEmpty.
func (v *View) Mark(i uint32) {
	for ; v.n <= i; v.n++ {
		if int(v.n/64) == len(v.taken) {
			v.taken = append(v.taken, 0)
		}
		v.Take(v.n)
	}
	v.Include(i)
}

// Close ends a view: nothing is pending any more.
func (s *Segment) Close(v *View) {
	s.views = slices.DeleteFunc(s.views, func(open *View) bool { return open == v })
	*v = View{of: s}
}

// OpenEmptyViews opens a view of each segment with openEmpty.
func (x *Index) OpenEmptyViews(views *[Segments]View, preserve func(*Segment, *Entry)) {
	for i := range views {
		s := &x.segs[i]
		s.Lock()
		s.openEmpty(&views[i], preserve)
		s.Unlock()
	}
}

// CloseViews closes a view of each segment.
func (x *Index) CloseViews(views *[Segments]View) {
	for i := range views {
		s := &x.segs[i]
		s.Lock()
		s.Close(&views[i])
		s.Unlock()
	}
}

// Pending reports whether the entry at position i belongs to the view, and was not taken yet.
func (v *View) Pending(i uint32) bool {
	return i < v.n && (v.taken == nil || v.taken[i/64]&(1<<(i%64)) == 0)
}

// AllPendingBelow reports whether i is a multiple of 64, and the 64 positions below it are pending. v was opened
// by openEmpty.
func (v *View) AllPendingBelow(i uint32) bool {
	return i%64 == 0 && i <= v.n && v.taken[i/64-1] == 0
}

// Take takes the pending entry at position i.
func (v *View) Take(i uint32) {
	if v.taken == nil {
		v.taken = make([]uint64, (v.n+63)/64)
	}
	v.taken[i/64] |= 1 << (i % 64)
}

// Next returns a pending entry and its position, or nil after the last one. It goes downwards, as
// entries move only that way: none is missed, but one that is not taken may be returned again.
func (v *View) Next() (*Entry, uint32) {
	for v.pos > 0 {
		v.pos--
		if v.Pending(v.pos) {
			v.of.prefetch(v.pos - PageLen)
			return v.of.At(v.pos), v.pos
		}
	}
	return nil, 0
}

// BeforeChange is called before the entry at position i changes a replicated field or loses its bytes.
func (s *Segment) BeforeChange(i uint32) {
	for _, v := range s.views {
		if v.preserve != nil && v.Pending(i) {
			v.Take(i)
			v.preserve(s, s.At(i))
		}
	}
}

// beforeRemove is called before the entry at position i is removed, and the last one moves there.
func (s *Segment) beforeRemove(i uint32) {
	s.BeforeChange(i)
	last := s.n - 1
	for _, v := range s.views {
		if v.Pending(i) {
			v.Take(i)
		}
		if v.Pending(last) {
			v.Include(i)
		}
		v.n = min(v.n, last)
	}
}

// Segment returns the segment that holds the pending entries.
func (v *View) Segment() *Segment { return v.of }
