package replica

import "github.com/attunekv/attune"

// Marks lists the entries of the index as they were at one moment, tombstones included and flushed entries left out,
// while the index changes. Unlike a [Cursor], it keeps the former marks of changed entries. Its methods must
// not be called concurrently.
type Marks struct {
	index   *index
	segment int // the next one to list
	cursors [segments]markCursor
}

// markCursor lists one segment. The lock of the segment guards it.
type markCursor struct {
	view
	floor   attune.Version
	changed []keyMark // the former state of entries that have changed before they were listed
}

type keyMark struct {
	hash attune.KeyHash
	mark Mark
}

// OpenMarks begins a listing. No mark may change during the call. The caller reads it to its end, or closes it.
func (x *index) OpenMarks() *Marks {
	m := &Marks{index: x}
	for i := range m.cursors {
		m.cursors[i].open(&x.segs[i], x.Floor())
	}
	return m
}

// Next advances by n entries, and calls fn, which must not call the replica. It reports whether the listing has ended.
func (m *Marks) Next(n int, fn func(attune.KeyHash, Mark)) (done bool) {
	for n > 0 && m.segment < segments {
		n -= m.cursors[m.segment].advance(n, fn)
		if n > 0 {
			m.segment++
		}
	}
	return m.segment == segments
}

// Close ends the listing early.
func (m *Marks) Close() {
	for ; m.segment < segments; m.segment++ {
		s := &m.index.segs[m.segment]
		s.mu.Lock()
		s.close(&m.cursors[m.segment].view)
		s.mu.Unlock()
	}
}

func (c *markCursor) open(s *segment, floor attune.Version) {
	s.mu.Lock()
	defer s.mu.Unlock()
	c.floor = floor
	s.open(&c.view, func(_ *segment, e *entry) {
		if mark := e.mark(floor); mark != 0 {
			c.changed = append(c.changed, keyMark{e.hash, mark})
		}
	})
}

// advance visits n entries, and returns their number. If fewer are left, it closes the cursor.
func (c *markCursor) advance(n int, fn func(attune.KeyHash, Mark)) (visited int) {
	s := c.of
	s.mu.Lock()
	defer s.mu.Unlock()
	for ; visited < n && len(c.changed) > 0; visited++ {
		fn(c.changed[0].hash, c.changed[0].mark)
		c.changed = c.changed[1:]
	}
	for ; visited < n; visited++ {
		e, i := c.next()
		if e == nil {
			s.close(&c.view)
			break
		}
		c.take(i)
		if mark := e.mark(c.floor); mark != 0 {
			fn(e.hash, mark)
		}
	}
	return visited
}
