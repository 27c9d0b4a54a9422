package mux

import "sync"

// chunk is a piece of unread input. Its size makes it an allocation of 4 KiB.
type chunk struct {
	next       *chunk
	start, end int
	bytes      [4<<10 - 32]byte
}

var chunks = sync.Pool{New: func() any { return new(chunk) }}

// input is a queue of bytes that holds no memory while it is empty.
type input struct {
	first, last *chunk
	size        int
}

func (in *input) add(data []byte) {
	in.size += len(data)
	for len(data) > 0 {
		if in.last == nil || in.last.end == len(in.last.bytes) {
			in.grow()
		}
		n := copy(in.last.bytes[in.last.end:], data)
		in.last.end += n
		data = data[n:]
	}
}

func (in *input) grow() {
	c := chunks.Get().(*chunk)
	c.next, c.start, c.end = nil, 0, 0
	if in.last == nil {
		in.first = c
	} else {
		in.last.next = c
	}
	in.last = c
}

// take moves input to b, and returns its size.
func (in *input) take(b []byte) (taken int) {
	for taken < len(b) && in.first != nil {
		c := in.first
		n := copy(b[taken:], c.bytes[c.start:c.end])
		taken += n
		c.start += n
		if c.start == c.end {
			in.first = c.next
			chunks.Put(c)
		}
	}
	if in.first == nil {
		in.last = nil
	}
	in.size -= taken
	return taken
}
