package spill

import "iter"

// Buffer is a sequence of bytes whose older pieces may be in a File. The zero value is empty. Its owner must free it,
// and must not use it concurrently.
type Buffer struct {
	// Tail is the newest piece, which is in memory. The owner appends to it.
	Tail   []byte
	chunks []*Chunk
}

// Spill moves Tail to f, and reports whether it did. The memory of Tail is used again.
func (b *Buffer) Spill(f *File) bool {
	c := f.Put(b.Tail)
	if c != nil {
		b.chunks, b.Tail = append(b.chunks, c), b.Tail[:0]
	}
	return c != nil
}

// Spilled reports whether there are pieces besides Tail.
func (b *Buffer) Spilled() bool { return len(b.chunks) > 0 }

// Read yields the pieces, oldest first, or the errors of [Chunk.Read].
func (b *Buffer) Read() iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		for _, c := range b.chunks {
			if !yield(c.Read()) {
				return
			}
		}
		yield(b.Tail, nil)
	}
}

// Free empties b.
func (b *Buffer) Free() {
	for _, c := range b.chunks {
		c.Free()
	}
	*b = Buffer{}
}
