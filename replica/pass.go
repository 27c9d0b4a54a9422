package replica

import "sync"

// walkChunk is how many entries a pass visits under one hold of a segment's lock: each may cost a
// deletion of bytes.
const walkChunk = 128

// pass is the position of a scan of the index while it changes. The zero value is the beginning.
// Every entry that exists throughout is visited; one that a removal moves may be visited twice.
type pass struct {
	sync.Mutex
	segment uint32
	pos     uint32 // entries at and above it were visited; 0 if the segment was not begun
}

// visitor is called under the lock of s with the entry at position i, which it may remove.
type visitor func(s *segment, e *entry, i uint32)

// walk visits at most n entries, all of one segment, and returns their number. After the last
// entry of the index, p.segment is segments.
func (x *index) walk(p *pass, n int, visit visitor) int {
	s := &x.segs[p.segment]
	s.mu.Lock()
	defer s.mu.Unlock()
	from := s.n
	if p.pos != 0 {
		from = min(from, p.pos)
	}
	p.pos = from - min(from, uint32(min(n, walkChunk)))
	// Downwards, because a removal fills the hole with the last entry, which was visited already.
	for i := from; i > p.pos; i-- {
		s.prefetch(i - pageLen)
		visit(s, s.at(i-1), i-1)
	}
	if p.pos == 0 {
		p.segment++
	}
	return int(from - p.pos)
}

// walkAll makes a whole pass.
func (x *index) walkAll(visit visitor) {
	for p := new(pass); p.segment < segments; {
		x.walk(p, walkChunk, visit)
	}
}

// cycle advances a cyclic pass by n entries, but by no more than one round over the index.
func (x *index) cycle(p *pass, n int, visit visitor) {
	p.Lock()
	defer p.Unlock()
	for passed := 0; n > 0 && passed < segments; {
		n -= x.walk(p, n, visit)
		if p.pos == 0 {
			p.segment %= segments
			passed++
		}
	}
}
