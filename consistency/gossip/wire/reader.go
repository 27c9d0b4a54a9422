package wire

import (
	"github.com/attunekv/attune/consistency/gossip/sketch"
	peerwire "github.com/attunekv/attune/internal/wire"
)

// Reader reads the fields of a frame, and those that only replicas that gossip have.
type Reader struct{ peerwire.Reader }

// NewReader returns a Reader of b.
func NewReader(b []byte) Reader { return Reader{peerwire.Reader{Rest: b}} }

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
