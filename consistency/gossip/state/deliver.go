package state

import (
	"bytes"
	"iter"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// HeldBytes is the default of [State.Aside].
const HeldBytes = 16 << 20

// held buffers the updates that arrived out of order, or before their dependencies.
type held struct {
	bytes int
	// origin has the data of each update, by origin and seq. Decoded, a small update would take several times as much.
	origin map[uint64]map[uint64][]byte
}

type heldUpdate struct {
	wire.Decoded
	// borrowed means that Data must be copied before it is retained: either the memory of its frame is reused, or the
	// frame is larger than Data, and the rest would stay in memory with it, uncounted.
	borrowed bool
}

// detach copies the data of u out of its frame if it is borrowed, so that u can be retained.
func (u *heldUpdate) detach() {
	if u.borrowed {
		r := wire.NewReader(bytes.Clone(u.Data))
		r.Data(&u.Decoded) // Data and Record now point into the copy
		u.borrowed = false
	}
}

// add holds back an update that h does not have. It reports false if that would exceed limit bytes.
func (h *held) add(u heldUpdate, limit int) bool {
	waiting := h.origin[u.Origin]
	if h.bytes > 0 && h.bytes+cost(len(u.Data)) > limit {
		return false
	}
	if waiting == nil {
		waiting = make(map[uint64][]byte)
		h.origin[u.Origin] = waiting
	}
	if u.borrowed {
		u.Data = bytes.Clone(u.Data)
	}
	waiting[u.Seq] = u.Data
	h.bytes += cost(len(u.Data))
	return true
}

// decode sets u to a held update, and reports whether there is one. It reuses the memory of u.Deps.
func (h *held) decode(origin, seq uint64, u *wire.Decoded) bool {
	data, ok := h.origin[origin][seq]
	if ok {
		*u = wire.Decoded{Origin: origin, Seq: seq, Deps: u.Deps[:0]}
		r := wire.NewReader(data)
		r.Data(u) // Receive has decoded it before
	}
	return ok
}

func (h *held) has(origin, seq uint64) bool {
	_, ok := h.origin[origin][seq]
	return ok
}

func (h *held) remove(origin, seq uint64) {
	waiting := h.origin[origin]
	data, ok := waiting[seq]
	if !ok {
		return
	}
	h.bytes -= cost(len(data))
	delete(waiting, seq)
	if len(waiting) == 0 {
		delete(h.origin, origin)
	}
}

// lookahead is how many updates Receive decodes and prefetches before it applies them.
const lookahead = 32

// Receive processes an UPDATES frame, which it may retain if it is longer than [wire.MaxBorrowed]. It returns the
// frame's flags, and whether the vector grew.
func (s *State) Receive(body []byte) (flags byte, progress bool) {
	if s.DiskBehind() {
		s.stats.Overflowed++
		return 0, false
	}
	r := wire.NewReader(body)
	flags = r.U8()
	now := s.Clock.Mono()
	var prev wire.Update
	used := 0
	for !r.Bad && len(r.Rest) > 0 {
		batch, deps := s.batch[:0], s.deps[:0]
		for len(batch) < lookahead && !r.Bad && len(r.Rest) > 0 {
			batch = batch[:len(batch)+1]
			used = max(used, len(batch))
			u, n := &batch[len(batch)-1], len(deps)
			u.Deps = deps[n:]
			if !r.Update(&prev, &u.Decoded) {
				r.Bad = true
				batch = batch[:len(batch)-1]
				break
			}
			if n+len(u.Deps) <= cap(deps) {
				deps = deps[:n+len(u.Deps)]
			}
			prev = u.Update
			u.borrowed = len(body) <= wire.MaxBorrowed || len(u.Data) < len(body)-len(body)/32
			s.stats.Received++
			c := &u.Record.Change
			if len(c.Item.Value) >= kvadapter.Large {
				u.detach() // the backend keeps the value
			}
			if c.Key.Text != nil {
				c.Key.Hash = s.Replica.Hash(c.Key.Text)
			}
			// Cache misses dominate the cost of applying a change.
			s.Replica.Prefetch(c.Key.Hash, 0)
			s.sketch.Prefetch(SketchKey(c.Key.Hash))
		}
		for step := 1; step < index.PrefetchSteps; step++ {
			for i := range batch {
				s.Replica.Prefetch(batch[i].Record.Change.Key.Hash, step)
			}
		}
		for i := range batch {
			progress = s.deliver(&batch[i], now) || progress
		}
		// A piece has many more updates than a batch, so the overflow shrinks however fast they arrive.
		progress = s.ContinueRelease(now) || progress
	}
	clear(s.batch[:used])
	if r.Bad {
		s.Log.Warn("a peer sent updates that cannot be decoded: do all controllers run one version?")
	}
	if progress {
		s.release(now)
		s.Wake()
	}
	return flags, progress
}

// deliver applies an update or holds it back, and reports whether its origin's vector
// entry grew.
func (s *State) deliver(u *heldUpdate, now time.Duration) bool {
	p := s.progressOf(u.Origin)
	switch {
	case u.Seq <= p.seq || u.Origin == s.ID:
		s.stats.Duplicates++
		return false
	case u.Seq <= p.expected && u.Record.Version <= s.expectedHorizon:
		return false
	case u.Seq == p.seq+1 && s.Covers(u.Deps) && !s.paused:
		s.accept(u, p, now)
		return true
	case !s.Causal:
		// Last writer wins, so the update may be applied out of order. The vector advances when the gap is filled.
		if s.applyAndCorrect(&u.Record, now) {
			// If a reconciliation fills the gap, the update never enters the ring, from which the journal is written.
			s.queueEntry(&u.Record.Change)
		}
		s.hold(u, p)
		return false
	}
	if s.hold(u, p) {
		s.stats.HeldBack++
	} else {
		s.stats.Overflowed++
	}
	return false
}

// hold holds u back, unless a transfer will replace it. It reports false if there is no room.
func (s *State) hold(u *heldUpdate, p *progress) bool {
	if u.Seq <= p.expected {
		s.skip(&u.Decoded)
		return true
	}
	if s.Holds(u.Origin, u.Seq) {
		return true
	}
	if !s.held.add(*u, s.Aside) {
		s.skip(&u.Decoded) // its entry may take effect without it
		if !s.holdInOverflow(&u.Decoded) {
			return false
		}
	}
	p.lastHeld = max(p.lastHeld, u.Seq)
	return true
}

// Gaps returns the seq of the first update of an origin that is neither applied nor left to a transfer. some is false
// if no update is missing between that one and the held ones.
func (s *State) Gaps(origin uint64) (next uint64, some bool) {
	p := s.vector[origin]
	if p == nil {
		return 1, false
	}
	covered := max(p.seq, p.expected)
	return covered + 1, covered+uint64(s.countHeld(origin)) != p.lastHeld
}

// accept applies u, the next update of its origin, advances the vector, and adds u to the ring.
func (s *State) accept(u *heldUpdate, p *progress, now time.Duration) {
	s.applyAndCorrect(&u.Record, now)
	s.held.remove(u.Origin, u.Seq)
	s.advance(p, u.Seq, now)
	if len(u.Data) >= ringOwn {
		u.detach()
	}
	s.Ring.add(u.Update)
}

// Covers reports whether all updates in deps have been applied. At the eventual level, which ignores dependencies, it
// always reports true.
func (s *State) Covers(deps []wire.Dependency) bool {
	if !s.Causal {
		return true
	}
	for _, d := range deps {
		if s.Seq(d.Origin) < d.Seq {
			return false
		}
	}
	return true
}

// release applies the held updates whose dependencies are met, but only one piece of each origin's overflow. It reports
// whether it has applied any of the overflow.
func (s *State) release(now time.Duration) (more bool) {
	s.releaseBuffer(now)
	if len(s.overflow.pieces) == 0 {
		return false
	}
	for _, origin := range s.HeldOrigins() {
		more = s.releaseOverflow(s.progressOf(origin), now) || more
	}
	s.releaseBuffer(now)
	if len(s.overflow.pieces) == 0 {
		s.correctSkipped(now)
	}
	return more
}

// releaseBuffer is release without the overflow.
func (s *State) releaseBuffer(now time.Duration) {
	for again := true; again; {
		again = false
		for _, origin := range s.HeldOrigins() {
			var u heldUpdate
			for p := s.progressOf(origin); s.held.decode(origin, p.seq+1, &u.Decoded) && s.Covers(u.Deps); {
				s.accept(&u, p, now)
				again = true
			}
		}
	}
}

// HeldOrigins returns the origins that have held updates. They are sorted, to keep simulations deterministic.
func (s *State) HeldOrigins() []uint64 {
	origins := slices.AppendSeq(slices.Collect(maps.Keys(s.held.origin)), maps.Keys(s.overflow.pieces))
	slices.Sort(origins)
	return slices.Compact(origins)
}

// Holds reports whether an update is held.
func (s *State) Holds(origin, seq uint64) bool {
	return s.held.has(origin, seq) || s.overflow.find(origin, seq) != nil
}

// Awaits reports whether an update has neither arrived nor been left to a transfer. Gaps before it do not matter.
func (s *State) Awaits(update wire.Dependency) bool {
	next, _ := s.Gaps(update.Origin)
	return update.Seq >= next && !s.Holds(update.Origin, update.Seq)
}

func (s *State) countHeld(origin uint64) int {
	return len(s.held.origin[origin]) + s.overflow.count(origin)
}

// Held yields an origin's held updates, in no order.
func (s *State) Held(origin uint64) iter.Seq[Span] {
	return func(yield func(Span) bool) {
		for seq := range s.held.origin[origin] {
			if !yield(Span{seq, seq}) {
				return
			}
		}
		for _, p := range s.overflow.pieces[origin] {
			if !yield(p.Span) {
				return
			}
		}
	}
}

// DropHeld drops an origin's held updates, and returns how many there were.
func (s *State) DropHeld(origin uint64) int {
	n := s.countHeld(origin)
	for seq := range s.held.origin[origin] {
		s.held.remove(origin, seq)
	}
	s.overflow.dropUpTo(origin, math.MaxUint64)
	return n
}
