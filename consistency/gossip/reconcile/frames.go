package reconcile

import (
	"encoding/binary"
	"math"
	"math/bits"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// Requests and responses of a pull. All frames begin with
//
//	session u64, number uvarint, flags u8
//
// CELLS asks for cells of the whole index if parts is 0, and otherwise for cells of some parts. WANT asks for the
// records of keys, each identified by its 64-bit sketch key:
//
//	CELLS    parts uvarint, first uvarint, count uvarint, cells of each uvarint
//	WANT     u64 each key
//
// Responses continue, unless isBusy is set, with
//
//	floor u64, horizon u64, with hasVector: uvarint count; each: origin u64, seq uvarint
//
//	CELLSOF  each part: uvarint items, uvarint bytes*2 + 1 if a list
//	         cells, as sketch.AppendCells writes them; or a list: key u64, mark u64
//	RECORDS  each key, as many as fit: u8 count, then that many entries of wire.AppendEntry
const (
	withVector   = 1 << iota // include the version vector
	withoutBytes             // omit the values
	requestFlags = 1<<iota - 1
)

const (
	isBusy = 1 << iota
	hasVector
	answerFlags = 1<<iota - 1
)

// Handles reports whether frames of a kind belong to a pull.
func Handles(kind byte) bool {
	return kind == wire.FrameCells || kind == wire.FrameCellsOf || kind == wire.FrameWant || kind == wire.FrameRecords
}

// maxParts limits the parts of an index.
const maxParts = 1 << 24

// maxCells limits the cells requested per part.
const maxCells = 1 << 24

// request is a CELLS frame, or a WANT frame.
type request struct {
	kind            byte
	session, number uint64
	flags           byte
	parts           int // how many parts the index is divided into, a power of two; 0 if undivided
	first, count    int // the requested parts
	cells           int // how many cells of each part
	keys            []uint64
}

func (q *request) append(b []byte) []byte {
	b = binary.LittleEndian.AppendUint64(b, q.session)
	b = binary.AppendUvarint(b, q.number)
	b = append(b, q.flags)
	if q.kind == wire.FrameWant {
		b = slices.Grow(b, 8*len(q.keys))
		for _, key := range q.keys {
			b = binary.LittleEndian.AppendUint64(b, key)
		}
		return b
	}
	for _, n := range [...]int{q.parts, q.first, q.count, q.cells} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

func parseRequest(kind byte, b []byte) (q request, ok bool) {
	r := wire.NewReader(b)
	q = request{kind: kind, session: r.U64(), number: r.Uvarint(), flags: r.U8()}
	if kind == wire.FrameWant {
		for len(r.Rest) > 0 && !r.Bad {
			q.keys = append(q.keys, r.U64())
		}
	} else {
		q.parts, q.first = r.Limited(maxParts), r.Limited(maxParts)
		q.count, q.cells = r.Limited(maxParts), r.Limited(maxCells)
	}
	return q, r.End() && q.flags&^requestFlags == 0 && bits.OnesCount(uint(q.parts)) <= 1
}

// answer is what CELLSOF and RECORDS have in common.
type answer struct {
	session, number uint64
	flags           byte
	floor, horizon  attune.Version
	vector          []wire.Dependency // only with hasVector; sorted by origin
}

func (a *answer) append(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(b, a.session)
	b = binary.AppendUvarint(b, a.number)
	b = append(b, a.flags)
	if a.flags&isBusy != 0 {
		return b
	}
	b = le.AppendUint64(b, uint64(a.floor))
	b = le.AppendUint64(b, uint64(a.horizon))
	if a.flags&hasVector != 0 {
		b = wire.AppendDeps(b, a.vector)
	}
	return b
}

// parseAnswer reads the common head of a response, and leaves r at the body.
func parseAnswer(r *wire.Reader) (a answer, ok bool) {
	a = answer{session: r.U64(), number: r.Uvarint(), flags: r.U8()}
	if a.flags&isBusy != 0 {
		return a, r.End() && a.flags == isBusy
	}
	a.floor, a.horizon = attune.Version(r.U64()), attune.Version(r.U64())
	if a.flags&hasVector != 0 {
		a.vector = r.Vector()
	}
	return a, !r.Bad && a.flags&^answerFlags == 0
}

// partOf is a source's response for one part: a list of items, or cells.
type partOf struct {
	items int64
	list  []sketch.Item
	cells []sketch.Cell // nil if it is a list
}

// appendList appends a part as a list.
func appendList(b []byte, items []sketch.Item) []byte {
	b = binary.AppendUvarint(b, uint64(len(items)))
	b = binary.AppendUvarint(b, uint64(len(items))*16<<1|1)
	b = slices.Grow(b, len(items)*itemBytes)
	for _, it := range items {
		b = binary.LittleEndian.AppendUint64(b, it.Key)
		b = binary.LittleEndian.AppendUint64(b, it.Mark)
	}
	return b
}

// appendCells appends a part with the given number of items as cells.
func appendCells(b []byte, items int64, cells []sketch.Cell) []byte {
	body := sketch.AppendCells(nil, 0, items, cells)
	b = binary.AppendUvarint(b, uint64(items))
	b = binary.AppendUvarint(b, uint64(len(body))<<1)
	return append(b, body...)
}

// readPart reads one part of a CELLSOF frame.
func readPart(r *wire.Reader) (p partOf, ok bool) {
	items, size := r.Uvarint(), r.Uvarint()
	body := wire.NewReader(r.Take(size >> 1))
	switch {
	case r.Bad || items > math.MaxInt64:
		r.Bad = true
	case size&1 == 0:
		var err error
		p.cells, err = sketch.ParseCells(body.Rest, 0, int64(items))
		if err != nil || len(p.cells) == 0 {
			r.Bad = true
		}
	case len(body.Rest)%16 != 0 || uint64(len(body.Rest)/16) != items:
		r.Bad = true
	default:
		p.list = make([]sketch.Item, items)
		for i := range p.list {
			p.list[i] = sketch.Item{Key: body.U64(), Mark: body.U64()}
		}
	}
	p.items = int64(items)
	return p, !r.Bad
}
