package wire

import (
	"encoding/binary"
	"math/bits"

	"github.com/attunekv/attune/consistency/gossip/sketch"
)

// Reader parses a frame. After an error it is Bad, and returns zeros.
type Reader struct {
	Rest []byte
	Bad  bool
}

// Take reads n bytes, which alias the frame.
func (r *Reader) Take(n uint64) []byte {
	if r.Bad || n > uint64(len(r.Rest)) {
		r.Bad = true
		return nil
	}
	out := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return out
}

// U8 reads a byte.
func (r *Reader) U8() byte {
	if b := r.Take(1); !r.Bad {
		return b[0]
	}
	return 0
}

// U64 reads 8 bytes.
func (r *Reader) U64() uint64 {
	if b := r.Take(8); !r.Bad {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

// Uvarint accepts the shortest form only.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	if r.Bad || n <= 0 || n != (bits.Len64(v|1)+6)/7 {
		r.Bad = true
		return 0
	}
	r.Rest = r.Rest[n:]
	return v
}

// Count reads the length of a list whose elements take at least the given bytes.
func (r *Reader) Count(least int) int {
	n := r.Uvarint()
	if n > uint64(len(r.Rest)/least) {
		r.Bad = true
		return 0
	}
	return int(n)
}

// Limited reads a number that is not above most.
func (r *Reader) Limited(most uint64) int {
	n := r.Uvarint()
	if n > most {
		r.Bad = true
		return 0
	}
	return int(n)
}

// Flag reads a byte that is 0 or 1.
func (r *Reader) Flag() bool {
	b := r.U8()
	r.Bad = r.Bad || b > 1
	return b == 1
}

// IDs reads a list of ids, each once and in ascending order.
func (r *Reader) IDs() (ids []uint64) {
	last := uint64(0)
	for range r.Count(8) {
		id := r.U64()
		r.Bad = r.Bad || id <= last
		last = id
		ids = append(ids, id)
	}
	return ids
}

// Deps reads what [AppendDeps] wrote, and appends it to deps.
func (r *Reader) Deps(deps []Dependency) []Dependency {
	for range r.Count(9) {
		deps = append(deps, Dependency{r.U64(), r.Uvarint()})
	}
	return deps
}

// Vector is Deps of a list that names each origin once, in ascending order, and with an update.
func (r *Reader) Vector() []Dependency {
	vector, last := r.Deps(nil), uint64(0)
	for _, d := range vector {
		r.Bad = r.Bad || d.Origin <= last || d.Seq == 0
		last = d.Origin
	}
	return vector
}

// Cell reads what [AppendCell] wrote.
func (r *Reader) Cell() sketch.Cell {
	return sketch.Cell{Key: r.U64(), Mark: r.U64(), Sum: r.U64(), Count: int64(r.U64())}
}

// End reports whether everything was read, and right.
func (r *Reader) End() bool { return !r.Bad && len(r.Rest) == 0 }
