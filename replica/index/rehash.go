package index

import "iter"

const (
	// rehashStep is how many entries one change of a segment adds to a new table, in about 0.3 ms. With smaller steps,
	// the table would have left the processor's cache between them.
	rehashStep = 16 << 10
	// From staggerFrom entries on, the tables of segments have different sizes. All segments grow at the same rate,
	// and would otherwise rehash at the same time.
	staggerFrom = 4 << 10
)

// rehashing is the state of a segment whose table is being filled. Each entry is in that table, or is in old and has
// a position below left.
type rehashing struct {
	old  table // does not change, so it may name entries that have moved or are gone
	left uint32
}

// Candidates yields the positions that may have hash. It may yield one twice.
func (s *Segment) Candidates(hash uint64) iter.Seq[uint32] {
	return func(yield func(uint32) bool) {
		for i := range s.table.candidates(hash) {
			if !yield(i) {
				return
			}
		}
		if s.rehashing == nil {
			return
		}
		for i := range s.rehashing.old.candidates(hash) {
			if i < s.rehashing.left && !yield(i) {
				return
			}
		}
	}
}

// rehash takes a step in replacing the table by one of the right size. It reads the entries in the order of their memory.
func (s *Segment) rehash() {
	if s.rehashing == nil {
		s.rehashing = &rehashing{old: s.table, left: s.n}
		s.table = newTable(s.staggeredLen())
	}
	end := min(s.rehashing.left, s.n)
	start := end - min(end, rehashStep)
	for i := start; i < end; i++ {
		s.prefetch(i + PageLen)
		s.table.add(s.hashAt(i), i)
	}
	s.rehashing.left = start
	if start == 0 {
		s.rehashing = nil
	}
}

// staggeredLen returns the number of entries, for a large segment up to a seventh more or less.
func (s *Segment) staggeredLen() uint32 {
	if s.n < staggerFrom {
		return s.n
	}
	spread := s.n / 7
	return s.n - spread + uint32(s.hashAt(s.n-1))%(2*spread)
}
