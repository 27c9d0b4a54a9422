package index

import "slices"

const (
	// originChunk is how many origins are copied at most when the list grows or shrinks.
	originChunk = 1024
	// spareOrigins keeps a short chunk from being replaced as it grows and shrinks.
	spareOrigins = 4
)

// origins is a list in chunks. All but the last one have originChunk elements.
type origins [][]origin

func (l origins) at(i uint32) *origin { return &l[i/originChunk][i%originChunk] }

func (l origins) len() int {
	if len(l) == 0 {
		return 0
	}
	return (len(l)-1)*originChunk + len(*l.last())
}

// memory returns the size of the chunks in bytes.
func (l origins) memory() int64 {
	if len(l) == 0 {
		return 0
	}
	return int64((len(l)-1)*originChunk+cap(*l.last())) * originSize
}

func (l origins) last() *[]origin { return &l[len(l)-1] }

func (l *origins) push(o origin) {
	if l.len() == len(*l)*originChunk {
		*l = append(*l, nil)
	}
	chunk := l.last()
	if len(*chunk) == cap(*chunk) {
		*chunk = resized(*chunk)
	}
	*chunk = append(*chunk, o)
}

func (l *origins) dropLast() {
	if len(*l.last()) == 0 {
		*l = slices.Delete(*l, len(*l)-1, len(*l))
	}
	chunk := l.last()
	*chunk = (*chunk)[:len(*chunk)-1]
	if cap(*chunk) > 2*len(*chunk)+spareOrigins {
		*chunk = resized(*chunk)
	}
}

// resized returns a copy of a chunk, with capacity for a quarter more.
func resized(chunk []origin) []origin {
	n := len(chunk)
	return append(slices.Grow([]origin(nil), min(n+n/4+1, originChunk)), chunk...)
}
