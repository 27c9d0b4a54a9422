package wire

import (
	"encoding/binary"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Needs are the changes that a member must have applied before it executes an op of another
// member, or delivers the result of one. At the causal level these are all changes that the
// other side has, named by its version vector, as the op may depend on any of them. At the
// eventual level they are the newest changes of the op's keys: vectors do not suffice there, as
// changes that arrive out of order are applied before a vector covers them.
type Needs struct {
	Deps  []Dependency
	Floor attune.Version
	Marks []index.Mark // of the keys of the ops, in order
}

// Append appends the encoding of n:
//
//	uvarint count, each: origin u64, seq uvarint | floor u64 | uvarint count, each: mark u64
func (n *Needs) Append(b []byte) []byte {
	b = AppendDeps(b, n.Deps)
	b = binary.LittleEndian.AppendUint64(b, uint64(n.Floor))
	b = binary.AppendUvarint(b, uint64(len(n.Marks)))
	for _, m := range n.Marks {
		b = binary.LittleEndian.AppendUint64(b, uint64(m))
	}
	return b
}

// Needs reads what [Needs.Append] wrote.
func (r *Reader) Needs() Needs {
	n := Needs{Deps: r.Deps(nil), Floor: attune.Version(r.U64())}
	for range r.Count(8) {
		n.Marks = append(n.Marks, index.Mark(r.U64()))
	}
	return n
}
