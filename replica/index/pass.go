package index

import (
	"sync"

	"github.com/attunekv/attune/internal/resource/timeslice"
)

// WalkChunk is how many entries a pass visits under one hold of a segment's lock: each may cost a
// deletion of bytes.
const WalkChunk = 128

// Pass is the position of a scan of the index while it changes. The zero value is the beginning.
// Every entry that exists throughout is visited; one that a removal moves may be visited twice.
type Pass struct {
	sync.Mutex
	segment uint32
	pos     uint32 // entries at and above it were visited; 0 if the segment was not begun
}

// Segment is the number of the segment in which the pass continues.
func (p *Pass) Segment() int { return int(p.segment) }

// Done reports whether the pass has reached the end of the index.
func (p *Pass) Done() bool { return p.segment == Segments }

// Continue reports whether entries are left. It first calls [timeslice.Yield], so that a whole pass holds up no client.
func (p *Pass) Continue() bool {
	timeslice.Yield()
	return !p.Done()
}

// Seek moves the pass to the beginning of a segment.
func (p *Pass) Seek(number int) { p.segment, p.pos = uint32(number), 0 }

// Wrap makes a pass cyclic: after the end it begins anew. It reports whether the last Walk has finished a segment.
func (p *Pass) Wrap() bool {
	p.segment %= Segments
	return p.pos == 0
}

// Visitor is called under the lock of s with the entry at position i, which it may remove.
type Visitor func(s *Segment, e *Entry, i uint32)

// Walk visits at most n entries, all of one segment, and returns their number. After the last
// entry of the index, p is Done.
func (x *Index) Walk(p *Pass, n int, visit Visitor) int {
	s := &x.segs[p.segment]
	s.Lock()
	defer s.Unlock()
	from := s.n
	if p.pos != 0 {
		from = min(from, p.pos)
	}
	p.pos = from - min(from, uint32(min(n, WalkChunk)))
	// Downwards, because a removal fills the hole with the last entry, which was visited already.
	for i := from; i > p.pos; i-- {
		s.prefetch(i - PageLen)
		visit(s, s.At(i-1), i-1)
	}
	if p.pos == 0 {
		p.segment++
	}
	return int(from - p.pos)
}

// WalkAll makes a whole pass, in time slices.
func (x *Index) WalkAll(visit Visitor) {
	for p := new(Pass); p.Continue(); {
		x.Walk(p, WalkChunk, visit)
	}
}

// Cycle advances a cyclic pass by n entries, but by no more than one round over the index.
func (x *Index) Cycle(p *Pass, n int, visit Visitor) {
	p.Lock()
	defer p.Unlock()
	visit = x.renewingBounds(visit)
	for passed := 0; n > 0 && passed < Segments; {
		n -= x.Walk(p, n, visit)
		if p.Wrap() {
			passed++
		}
	}
}
