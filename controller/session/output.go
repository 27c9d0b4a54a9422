package session

// HighWater is how many bytes of responses a session buffers before it must write. It bounds the
// memory that a slow client can pin, give or take one response.
const HighWater = 64 << 10

// lowWater replaces HighWater while slow clients have used up the budget for replies.
const lowWater = 4 << 10

// KeepBuffer is the capacity, in bytes, of the largest response buffer that is reused.
const KeepBuffer = 2 * HighWater

// output gathers responses until they are written in one system call. Small values are copied into buf. A large value
// is not copied: it becomes a segment of its own.
type output struct {
	segs  [][]byte // finished segments, older than buf
	buf   []byte   // the segment being appended to
	first []byte   // what buf was when it was first split, to be used again
	size  int      // bytes in segs and buf

	copied  bool // the latest large value is not in the embedded backend, so the output may be all that keeps it in memory
	flushes int  // counts the calls of take, each of which invalidates all marks
}

// empty reports whether nothing is buffered and all taken segments are released.
func (o *output) empty() bool { return o.size == 0 && len(o.segs) == 0 }

// mark is a position in the output that undo can return to.
type mark struct{ segs, buf, size, flushes int }

func (o *output) mark() mark { return mark{len(o.segs), len(o.buf), o.size, o.flushes} }

// undo removes what was appended since m, unless it was sent.
func (o *output) undo(m mark) {
	if m.flushes != o.flushes {
		m = mark{flushes: o.flushes}
	}
	if len(o.segs) > m.segs {
		// buf was split since the mark was made: the first new segment holds the marked prefix.
		o.buf = o.segs[m.segs][:m.buf]
		clear(o.segs[m.segs:]) // the dropped segments would keep values from being collected
		o.segs = o.segs[:m.segs]
	}
	if len(o.segs) == 0 {
		o.first = nil
	}
	o.buf = o.buf[:m.buf]
	o.size = m.size
}

// grew records the result of appending to o.buf.
func (o *output) grew(buf []byte) {
	o.size += len(buf) - len(o.buf)
	o.buf = buf
}

// refer appends value without copying it. The value must not change until it is written.
func (o *output) refer(value []byte) {
	if len(o.segs) == 0 {
		o.first = o.buf
	}
	o.segs = append(o.segs, o.buf, value)
	o.buf = o.buf[len(o.buf):]
	o.size += len(value)
}

// take returns all segments in order and resets the size. They are valid until release.
func (o *output) take() [][]byte {
	if len(o.buf) > 0 {
		o.segs = append(o.segs, o.buf)
	}
	o.flushes++
	o.size = 0
	return o.segs
}

// release is called when the taken segments were written.
func (o *output) release() {
	if o.first != nil {
		o.buf, o.first = o.first, nil
	}
	clear(o.segs)
	o.segs = o.segs[:0]
	if cap(o.buf) > KeepBuffer {
		o.buf = nil
	} else {
		o.buf = o.buf[:0]
	}
}
