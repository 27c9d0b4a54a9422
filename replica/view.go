package replica

import (
	"math"
	"slices"
)

// view is a segment as it was at one moment, by copy-on-write. Each entry of that moment is pending
// until it is taken, which happens once: by the reader of the view, or by preserve before the entry
// changes. The segment's lock guards the view.
type view struct {
	of *segment // holds the pending entries
	// preserve copies what the reader needs of an entry. If it is nil, an entry stays pending until it is removed.
	preserve func(*segment, *entry)

	n     uint32   // no position from n on is pending
	taken []uint64 // a bit per position; nil until the first one is set
	pos   uint32   // next continues below this position
}

// open makes v a view of the segment as it is now.
func (s *segment) open(v *view, preserve func(*segment, *entry)) {
	*v = view{of: s, preserve: preserve, n: s.n, pos: s.n}
	s.views = append(s.views, v)
}

// openEmpty makes v a view in which only those entries are pending that are passed to include.
func (s *segment) openEmpty(v *view, preserve func(*segment, *entry)) {
	s.open(v, preserve)
	v.taken = slices.Repeat([]uint64{math.MaxUint64}, int(v.n+63)/64)
}

// include makes the entry at position i pending. It reports false if the position was added after the view was opened.
func (v *view) include(i uint32) bool {
	if i < v.n {
		v.taken[i/64] &^= 1 << (i % 64)
	}
	return i < v.n
}

// mark is like include, also for positions that were added after openEmpty.
func (v *view) mark(i uint32) {
	for ; v.n <= i; v.n++ {
		if int(v.n/64) == len(v.taken) {
			v.taken = append(v.taken, 0)
		}
		v.take(v.n)
	}
	v.include(i)
}

// close ends a view: nothing is pending any more.
func (s *segment) close(v *view) {
	s.views = slices.DeleteFunc(s.views, func(open *view) bool { return open == v })
	*v = view{of: s}
}

// openEmptyViews opens a view of each segment with openEmpty.
func (x *index) openEmptyViews(views *[segments]view, preserve func(*segment, *entry)) {
	for i := range views {
		s := &x.segs[i]
		s.mu.Lock()
		s.openEmpty(&views[i], preserve)
		s.mu.Unlock()
	}
}

// closeViews closes a view of each segment.
func (x *index) closeViews(views *[segments]view) {
	for i := range views {
		s := &x.segs[i]
		s.mu.Lock()
		s.close(&views[i])
		s.mu.Unlock()
	}
}

func (v *view) pending(i uint32) bool {
	return i < v.n && (v.taken == nil || v.taken[i/64]&(1<<(i%64)) == 0)
}

// allPendingBelow reports whether i is a multiple of 64, and the 64 positions below it are pending. v was opened
// by openEmpty.
func (v *view) allPendingBelow(i uint32) bool {
	return i%64 == 0 && i <= v.n && v.taken[i/64-1] == 0
}

// take takes the pending entry at position i.
func (v *view) take(i uint32) {
	if v.taken == nil {
		v.taken = make([]uint64, (v.n+63)/64)
	}
	v.taken[i/64] |= 1 << (i % 64)
}

// next returns a pending entry and its position, or nil after the last one. It goes downwards, as
// entries move only that way: none is missed, but one that is not taken may be returned again.
func (v *view) next() (*entry, uint32) {
	for v.pos > 0 {
		v.pos--
		if v.pending(v.pos) {
			v.of.prefetch(v.pos - pageLen)
			return v.of.at(v.pos), v.pos
		}
	}
	return nil, 0
}

// beforeChange is called before the entry at position i changes a replicated field or loses its bytes.
func (s *segment) beforeChange(i uint32) {
	for _, v := range s.views {
		if v.preserve != nil && v.pending(i) {
			v.take(i)
			v.preserve(s, s.at(i))
		}
	}
}

// beforeRemove is called before the entry at position i is removed, and the last one moves there.
func (s *segment) beforeRemove(i uint32) {
	s.beforeChange(i)
	last := s.n - 1
	for _, v := range s.views {
		if v.pending(i) {
			v.take(i)
		}
		if v.pending(last) {
			v.include(i)
		}
		v.n = min(v.n, last)
	}
}
