package proxy

import (
	"io"
	"math/bits"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/transport/mux"
)

const (
	// firstBuffer is the size of the memory that a buffer keeps while it is idle, in bytes.
	firstBuffer = 2 << 10
	// ownBuffer is the size of the memory that a buffer may borrow at any time. More than that counts against Options.Memory.
	ownBuffer = 64 << 10
)

// ownBuffers has the memory of the size ownBuffer that no buffer uses.
var ownBuffers = sync.Pool{New: func() any { return new([ownBuffer]byte) }}

// largeBuffers has larger memory that no buffer uses, by the number of bits in its size. As garbage, it would cost a third of the
// CPU that a large value takes.
var largeBuffers [bits.UintSize]sync.Pool

// borrowLarge returns memory for at least size bytes, and for less than twice as many.
func borrowLarge(size int) *[]byte {
	memory, _ := largeBuffers[bits.Len(uint(size))].Get().(*[]byte)
	if memory == nil || len(*memory) < size {
		return new(make([]byte, size))
	}
	return memory
}

// memory limits bytes: those of all buffers that are larger than ownBuffer, or those that wait in streams.
type memory struct {
	limit int64
	used  atomic.Int64
}

var _ mux.Memory = (*memory)(nil)

func (m *memory) Add(bytes int64) { m.used.Add(bytes) }
func (m *memory) Free() int64     { return m.limit - m.used.Load() }
func (m *memory) Limit() int64    { return m.limit }

// take reserves bytes, unless the use would then exceed limit.
func (m *memory) take(bytes int, limit int64) bool {
	if m.used.Add(int64(bytes)) <= limit {
		return true
	}
	m.used.Add(-int64(bytes))
	return false
}

// buffer holds input until that is a whole request, or a whole part of a response.
type buffer struct {
	memory *memory
	limit  int64 // it grows only while memory.used stays within this
	data   []byte
	start  int     // the input before it is used up
	first  []byte  // empty, with the capacity firstBuffer; nil until it is needed
	large  *[]byte // the memory of data if that is from borrowLarge, or else nil
}

// bytes returns the input that is not used up.
func (b *buffer) bytes() []byte { return b.data[b.start:] }

// take uses n bytes up. They stay valid until the next fill, reserve or shrink.
func (b *buffer) take(n int) []byte {
	b.start += n
	return b.data[b.start-n : b.start]
}

// reserve makes room for so many bytes of input, including the present ones. It returns false if the memory is lacking.
func (b *buffer) reserve(size int) bool {
	if size <= cap(b.data) {
		return true
	}
	if size > ownBuffer && !b.memory.take(size, b.limit) {
		return false
	}
	b.moveTo(size)
	return true
}

// adopt gives a new buffer its input. The process has that memory already, so it counts even beyond the limit.
func (b *buffer) adopt(input []byte) {
	b.data = input
	if cap(input) > ownBuffer {
		b.memory.used.Add(int64(cap(input)))
	}
}

// moveTo moves the input to the start of memory for at least size bytes. If size exceeds ownBuffer, the caller has reserved it.
func (b *buffer) moveTo(size int) {
	former, formerLarge, rest := b.data, b.large, b.bytes()
	b.release()
	switch {
	case size > ownBuffer:
		b.large = borrowLarge(size)
		b.data = (*b.large)[:0:size]
	case size > firstBuffer:
		b.data = ownBuffers.Get().(*[ownBuffer]byte)[:0]
	default:
		b.first = slices.Grow(b.first, firstBuffer)
		b.data = b.first
	}
	b.data = append(b.data, rest...)
	if cap(former) == ownBuffer {
		ownBuffers.Put((*[ownBuffer]byte)(former[:ownBuffer]))
	}
	if formerLarge != nil {
		largeBuffers[bits.Len(uint(len(*formerLarge)))].Put(formerLarge)
	}
}

// release drops the input, and returns the memory.
func (b *buffer) release() {
	if cap(b.data) > ownBuffer {
		b.memory.used.Add(-int64(cap(b.data)))
	}
	b.data, b.start, b.large = nil, 0, nil
}

// shrink gives up the memory that the input does not need, and leaves room for more input.
func (b *buffer) shrink() {
	size := len(b.bytes())
	if size < firstBuffer || (size < ownBuffer && cap(b.data) > ownBuffer) {
		b.moveTo(size + 1)
	}
}

// wasFull reports whether the last read has taken all the room, so that more input may be waiting.
func (b *buffer) wasFull() bool { return len(b.data) == cap(b.data) }

// growsNext reports whether the next fill moves the input to larger memory.
func (b *buffer) growsNext() bool { return b.wasFull() && cap(b.data) < ownBuffer }

// fill reads once. There must be room, or less than ownBuffer bytes of input.
func (b *buffer) fill(from io.Reader) error {
	if b.growsNext() {
		b.moveTo(cap(b.data) + 1)
	} else if b.start > 0 {
		b.data, b.start = append(b.data[:0], b.bytes()...), 0
	}
	n, err := from.Read(b.data[len(b.data):cap(b.data)])
	b.data = b.data[:len(b.data)+n]
	if n > 0 {
		return nil
	}
	return err
}
