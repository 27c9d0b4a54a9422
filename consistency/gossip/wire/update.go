package wire

import (
	"encoding/binary"
	"slices"

	"github.com/attunekv/attune/consistency/codec"
)

// WantDigest is the flag of an UPDATES frame that asks for an acknowledgement at once, because a client is waiting
// for one or the window is filling.
const WantDigest = 1

// Update is one replicated change, as encoded by its origin. An UPDATES frame is a byte of flags followed by updates,
// each encoded as
//
//	0, or 1 origin u64, seq uvarint      0: the same origin as before, the next seq
//	uvarint count of dependencies; each: origin u64, seq uvarint
//	uvarint length; record               a bare record of package codec
type Update struct {
	Origin, Seq uint64
	Data        []byte // the part after the seq: dependencies and record
	// Value is the end of the record, if Data lacks it. The origin of an update keeps a large value apart in this way,
	// because its backend has the same memory. In an update that was decoded, Value is nil.
	Value []byte
}

// Size returns the length in bytes of the part after the seq.
func (u Update) Size() int { return len(u.Data) + len(u.Value) }

// Decoded is an update whose Data has been parsed.
type Decoded struct {
	Update
	Deps   []Dependency
	Record codec.Record // aliases Data
}

// follows reports whether u is the next update of the origin of prev.
func (u Update) follows(prev Update) bool {
	return prev.Origin == u.Origin && prev.Seq+1 == u.Seq && prev.Seq != 0
}

// UpdateSize returns how many bytes [AppendUpdate] appends.
func UpdateSize(prev, u Update) int {
	if u.follows(prev) {
		return 1 + u.Size()
	}
	var seq [binary.MaxVarintLen64]byte
	return 1 + 8 + binary.PutUvarint(seq[:], u.Seq) + u.Size()
}

// AppendUpdate appends u to a frame. prev is the last update in the frame, or the zero Update if there is none.
func AppendUpdate(b []byte, prev, u Update) []byte {
	if u.follows(prev) {
		b = append(b, 0)
	} else {
		b = append(b, 1)
		b = binary.LittleEndian.AppendUint64(b, u.Origin)
		b = binary.AppendUvarint(b, u.Seq)
	}
	return append(append(b, u.Data...), u.Value...)
}

// AppendData appends the Data of an update. Its record consists of head, and of a value of valueSize bytes, which is not
// appended.
func AppendData(b []byte, deps []Dependency, head []byte, valueSize int) []byte {
	b = binary.AppendUvarint(AppendDeps(b, deps), uint64(len(head)+valueSize))
	return append(b, head...)
}

// Update reads the update that follows prev into u, and reports whether it is valid. Its dependencies are appended to
// u.Deps[:0].
func (r *Reader) Update(prev *Update, u *Decoded) bool {
	switch r.U8() {
	case 0:
		u.Origin, u.Seq = prev.Origin, prev.Seq+1
	case 1:
		u.Origin, u.Seq = r.U64(), r.Uvarint()
	default:
		r.Bad = true
	}
	return r.Data(u) && u.Origin != 0 && u.Seq != 0
}

// Data reads the part of an update after its seq into u, and reports whether it holds exactly one valid record.
func (r *Reader) Data(u *Decoded) bool {
	from := r.Rest
	u.Deps = r.Deps(u.Deps[:0])
	records := codec.Bare(r.Take(r.Uvarint()))
	if r.Bad {
		return false
	}
	u.Data = slices.Clip(from[:len(from)-len(r.Rest)])
	rec := &u.Record
	if !records.Next(rec) || len(records.Rest()) > 0 {
		return false
	}
	return rec.Version != 0 && (rec.Kind == codec.KindChange || rec.Kind == codec.KindFlush)
}
