package mux

import (
	"io"
	"sync"
)

const (
	// smallRead is the size of the buffer with which a reader waits, in bytes.
	smallRead = 2 << 10
	// largeRead is that of the buffer which it borrows for more input. It holds any frame.
	largeRead = 2 * maxData
)

var largeBuffers = sync.Pool{New: func() any { return new([largeRead]byte) }}

// reader is like a bufio.Reader, but holds little memory while it is idle. A controller has one for each lane of each proxy.
type reader struct {
	from    io.Reader
	unread  []byte // in small or large
	small   [smallRead]byte
	large   *[largeRead]byte // nil unless the last read has used it
	wasFull bool             // the last read has filled its buffer, so more input is likely to be waiting
}

// peek returns the next n bytes, which are valid until the next peek or Read. n must not exceed largeRead.
func (r *reader) peek(n int) ([]byte, error) {
	for len(r.unread) < n {
		if err := r.fill(n); err != nil {
			return nil, err
		}
	}
	return r.unread[:n], nil
}

// discard skips bytes that peek has returned.
func (r *reader) discard(n int) { r.unread = r.unread[n:] }

// expectsMore reports whether the next read is likely to find input at once. It is for a caller that needs more than is buffered.
func (r *reader) expectsMore() bool { return r.wasFull || len(r.unread) > 0 }

// Read implements [io.Reader].
func (r *reader) Read(b []byte) (int, error) {
	if _, err := r.peek(1); err != nil {
		return 0, err
	}
	n := copy(b, r.unread)
	r.discard(n)
	return n, nil
}

// fill reads once, into a buffer of at least size bytes.
func (r *reader) fill(size int) error {
	buffer := r.small[:]
	needsLarge := size > smallRead || r.wasFull
	if needsLarge {
		if r.large == nil {
			r.large = largeBuffers.Get().(*[largeRead]byte)
		}
		buffer = r.large[:]
	}
	kept := copy(buffer, r.unread)
	r.unread = buffer[:kept]
	if !needsLarge && r.large != nil {
		largeBuffers.Put(r.large)
		r.large = nil
	}
	n, err := r.from.Read(buffer[kept:])
	r.unread, r.wasFull = buffer[:kept+n], kept+n == len(buffer)
	if n > 0 { // the next read repeats an error
		return nil
	}
	return err
}
