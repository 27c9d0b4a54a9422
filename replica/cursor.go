package replica

import "github.com/attunekv/attune"

// stepBytes is the size of the values after which a step of a Cursor ends, as its user may copy them.
const stepBytes = 64 << 10

// Cursor reads some segments of the index, a few entries at a time, while they change. It visits each key at most
// once, and misses only entries that are added or removed meanwhile. It is not safe for concurrent use.
type Cursor struct {
	index        *index
	segment, end int
	view         view              // of segment; the zero view until that is begun
	entries      [walkChunk]*entry // buffer of step
	taken        []uint64          // the memory of view.taken
}

// Cursor returns a Cursor over the segments from first to end, without end. The caller must Close it, unless it is Done.
func (x *index) Cursor(first, end int) *Cursor { return &Cursor{index: x, segment: first, end: end} }

// Done reports whether all entries were visited.
func (c *Cursor) Done() bool { return c.segment == c.end }

// Marks visits about n more entries, and returns their number. It calls fn for those that are not flushed, tombstones
// included. fn must not call the replica.
func (c *Cursor) Marks(n int, fn func(h attune.KeyHash, m Mark)) (visited int) {
	for visited < n && !c.Done() {
		c.step(func(_ *segment, entries []*entry) {
			visited += len(entries)
			floor := c.index.Floor()
			for _, e := range entries {
				if m := e.mark(floor); m != 0 {
					fn(e.hash, m)
				}
			}
		})
	}
	return visited
}

// step calls visit with the next entries, under the lock of their segment. visit must not add or remove entries.
func (c *Cursor) step(visit func(s *segment, entries []*entry)) {
	s := &c.index.segs[c.segment]
	s.mu.Lock()
	defer s.mu.Unlock()
	if c.view.of == nil {
		s.open(&c.view, nil)
		c.taken = append(c.taken[:0], make([]uint64, (s.n+63)/64)...)
		c.view.taken = c.taken
	}
	entries := c.entries[:0]
	for size := 0; len(entries) < len(c.entries) && size < stepBytes; {
		e, i := c.view.next()
		if e == nil {
			s.close(&c.view)
			c.view = view{}
			c.segment++
			break
		}
		c.view.take(i)
		entries = append(entries, e)
		size += e.size()
	}
	visit(s, entries)
}

// Close makes the Cursor Done.
func (c *Cursor) Close() {
	if s := c.view.of; s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.close(&c.view)
	}
	c.segment = c.end
}
