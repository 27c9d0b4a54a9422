package state

import (
	"cmp"
	"iter"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/wire"
)

// progress is one origin's entry in the version vector.
type progress struct {
	origin   uint64
	seq      uint64        // all updates up to this one are applied
	reported uint64        // the seq sent in digests; with a journal, all updates up to it are saved
	expected uint64        // see Expect
	lastHeld uint64        // the highest seq that was held back
	moved    time.Duration // when seq last grew
	dirty    bool          // reported grew since the last digest
	fresh    bool          // seq grew since the last local update
}

// progressOf returns an origin's entry, creating it if needed.
func (s *State) progressOf(origin uint64) *progress {
	p := s.vector[origin]
	if p == nil {
		p = &progress{origin: origin}
		s.vector[origin] = p
	}
	return p
}

// advance records that all updates of p's origin up to seq are applied here.
func (s *State) advance(p *progress, seq uint64, now time.Duration) {
	p.seq, p.moved = seq, now
	p.fresh = p.origin != s.ID
	if !s.Durable() {
		s.report(p, seq)
	}
}

// skipTo advances an origin's entry by updates that never enter the ring, so that this member cannot
// send them. It reports whether the entry grew.
func (s *State) skipTo(d wire.Dependency, now time.Duration) bool {
	p := s.progressOf(d.Origin)
	if d.Seq <= p.seq {
		return false
	}
	s.advance(p, d.Seq, now)
	s.Ring.dropped[d.Origin] = d.Seq
	return true
}

// report makes the next digest report seq.
func (s *State) report(p *progress, seq uint64) {
	s.hash ^= wire.Mix(p.origin, p.reported) ^ wire.Mix(p.origin, seq)
	p.reported, p.dirty = seq, true
}

// Seq is how many updates of an origin have taken effect.
func (s *State) Seq(origin uint64) uint64 {
	if p := s.vector[origin]; p != nil {
		return p.seq
	}
	return 0
}

// Moved is when Seq last grew, 0 if never.
func (s *State) Moved(origin uint64) time.Duration {
	if p := s.vector[origin]; p != nil {
		return p.moved
	}
	return 0
}

// Written is how many updates were made here.
func (s *State) Written() uint64 { return s.own.seq }

// WrittenBytes returns the total size of the updates that this process has made, including those that have left the
// ring.
func (s *State) WrittenBytes() int64 { return s.ownBytes }

// Saved is how many local updates are in the journal; all, if there is none.
func (s *State) Saved() uint64 { return s.own.reported }

// Hash returns the hash of the vector that digests report.
func (s *State) Hash() uint64 { return s.hash }

// All yields each origin that has updates here with its Seq, in no order.
func (s *State) All() iter.Seq2[uint64, uint64] {
	return func(yield func(origin, seq uint64) bool) {
		for origin, p := range s.vector {
			if p.seq != 0 && !yield(origin, p.seq) {
				return
			}
		}
	}
}

// Vector returns the version vector, sorted by origin.
func (s *State) Vector() []wire.Dependency {
	return s.list(func(p *progress) uint64 { return p.seq })
}

// Reported is Vector without the updates that digests may not acknowledge yet.
func (s *State) Reported() []wire.Dependency {
	return s.list(func(p *progress) uint64 { return p.reported })
}

// Changed is the part of Reported that has grown since ResetChanged.
func (s *State) Changed() []wire.Dependency {
	return s.list(func(p *progress) uint64 {
		if p.dirty {
			return p.reported
		}
		return 0
	})
}

// ResetChanged is called when all neighbours were sent a digest.
func (s *State) ResetChanged() {
	for _, p := range s.vector {
		p.dirty = false
	}
}

// list returns the entries for which seq does not return 0, sorted by origin.
func (s *State) list(seq func(*progress) uint64) (vector []wire.Dependency) {
	for origin, p := range s.vector {
		if n := seq(p); n != 0 {
			vector = append(vector, wire.Dependency{Origin: origin, Seq: n})
		}
	}
	slices.SortFunc(vector, func(a, b wire.Dependency) int { return cmp.Compare(a.Origin, b.Origin) })
	return vector
}
