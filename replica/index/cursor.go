package index

import "github.com/attunekv/attune"

// StepBytes is the size of the values after which a step of a Cursor ends, as its user may copy them.
const StepBytes = 64 << 10

// Cursor reads some segments of the index, a few entries at a time, while they change. It visits each key at most
// once, and misses only entries that are added or removed meanwhile. It is not safe for concurrent use.
type Cursor struct {
	index   *Index
	segment int               // the one that is being read
	left    []segmentCursor   // of that one and those that follow
	entries [WalkChunk]*Entry // buffer of step
	taken   []uint64          // the memory of view.taken, unless the Cursor is frozen
}

// segmentCursor is the state of a Cursor in one segment, whose lock guards it.
type segmentCursor struct {
	View             // the zero view until it is opened
	former []keyMark // only if the Cursor is frozen: the entries that have changed before their visit
}

type keyMark struct {
	hash attune.KeyHash
	mark Mark
}

// Cursor returns a Cursor over the segments from first to end, without end. The caller must Close it, unless it is Done.
func (x *Index) Cursor(first, end int) *Cursor {
	return &Cursor{index: x, segment: first, left: make([]segmentCursor, end-first)}
}

// FrozenCursor returns a Cursor whose Marks are exactly those of the whole index at this moment, as long as the floor
// stays. No mark may change during the call. It takes memory for each entry that changes before its visit.
func (x *Index) FrozenCursor() *Cursor {
	c := x.Cursor(0, Segments)
	for i := range c.left {
		s, at := &x.segs[i], &c.left[i]
		s.Lock()
		s.Open(&at.View, func(_ *Segment, e *Entry) {
			if m := e.Mark(x.Floor()); m != 0 {
				at.former = append(at.former, keyMark{e.hash, m})
			}
		})
		s.Unlock()
	}
	return c
}

// Done reports whether all entries were visited.
func (c *Cursor) Done() bool { return len(c.left) == 0 }

// Marks visits up to n more entries, and returns their number. It calls fn for those that are not flushed, tombstones
// included. fn must not call the replica.
func (c *Cursor) Marks(n int, fn func(h attune.KeyHash, m Mark)) (visited int) {
	for visited < n && !c.Done() {
		most := min(n-visited, WalkChunk)
		c.Step(most, func(_ *Segment, entries []*Entry) {
			at := &c.left[0]
			former := at.former[:min(len(at.former), most-len(entries))]
			at.former = at.former[len(former):]
			for _, was := range former {
				fn(was.hash, was.mark)
			}
			visited += len(former) + len(entries)
			floor := c.index.Floor()
			for _, e := range entries {
				if m := e.Mark(floor); m != 0 {
					fn(e.hash, m)
				}
			}
		})
	}
	return visited
}

// Step calls visit with up to most of the next entries, under the lock of their segment.
// visit must not add or remove entries.
func (c *Cursor) Step(most int, visit func(s *Segment, entries []*Entry)) {
	s, at := &c.index.segs[c.segment], &c.left[0]
	s.Lock()
	defer s.Unlock()
	if at.of == nil {
		s.Open(&at.View, nil)
		c.taken = append(c.taken[:0], make([]uint64, (s.n+63)/64)...)
		at.taken = c.taken
	}
	entries := c.entries[:0]
	for size := 0; len(entries) < most && size < StepBytes; {
		e, i := at.Next()
		if e == nil {
			break
		}
		at.Take(i)
		entries = append(entries, e)
		size += e.Size()
	}
	visit(s, entries)
	if at.pos == 0 && len(at.former) == 0 {
		c.leave(s)
	}
}

// leave goes on to the segment after s, which is locked.
func (c *Cursor) leave(s *Segment) {
	s.Close(&c.left[0].View)
	c.left[0].former = nil
	c.left = c.left[1:]
	c.segment++
}

// Close makes the Cursor Done.
func (c *Cursor) Close() {
	for !c.Done() {
		s := &c.index.segs[c.segment]
		s.Lock()
		c.leave(s)
		s.Unlock()
	}
}
