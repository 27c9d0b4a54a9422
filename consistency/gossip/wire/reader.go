package wire

import (
	"github.com/attunekv/attune/consistency/gossip/sketch"
	peerwire "github.com/attunekv/attune/internal/transport/wire"
)

// Reader reads the fields of a frame. It adds the encodings of the gossip engine to the common reader.
type Reader struct{ peerwire.Reader }

// NewReader returns a Reader of b.
func NewReader(b []byte) Reader { return Reader{peerwire.Reader{Rest: b}} }

// IDs reads a list of ids, which must be in strictly ascending order.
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

// Vector reads a list as Deps does, and requires strictly ascending origins and a seq above 0 in every entry.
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
