package gossip

import (
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/codec"
	"github.com/attunekv/attune/consistency/gossip/sketch"
)

// Kinds of frames between members.
const (
	frameUpdates byte = 4*cluster.MinKind + iota
	frameDigest
	frameCells   // reconcile: requests cells; the response follows
	frameCellsOf //
	frameWant    // asks for records
	frameRecords // and answers
	frameGC      // a step of tombstone collection
	frameForward // ops for the owner of their keys
	frameAnswer  // and their results
	frameFull    // asks for a whole digest
	_            // reserved: the later kinds keep their numbers
	frameTrace   // the next FORWARD frame has ops that are traced
	frameMissing // requests the updates in gaps
	framesEnd
)

// An UPDATES frame is a byte of flags and updates. An update is
//
//	0, or 1 origin u64, seq uvarint      0: the same origin as before, the next seq
//	uvarint count of dependencies; each: origin u64, seq uvarint
//	uvarint length; record               of codec, bare
//
// The ring stores the part after the seq.
const wantDigest = 1 // acknowledge at once: a client is waiting

// update is one replicated change, as encoded by its origin.
type update struct {
	origin, seq uint64
	data        []byte // dependencies and record
}

// dependency: everything up to seq of origin.
type dependency struct{ origin, seq uint64 }

// appendUpdate appends u to a frame whose last update was prev, the zero update if none.
func appendUpdate(b []byte, prev, u update) []byte {
	if prev.origin == u.origin && prev.seq+1 == u.seq && prev.seq != 0 {
		b = append(b, 0)
	} else {
		b = append(b, 1)
		b = binary.LittleEndian.AppendUint64(b, u.origin)
		b = binary.AppendUvarint(b, u.seq)
	}
	return append(b, u.data...)
}

// appendData appends an update in the ring's encoding.
func appendData(b []byte, deps []dependency, record []byte) []byte {
	b = appendDeps(b, deps)
	b = binary.AppendUvarint(b, uint64(len(record)))
	return append(b, record...)
}

func appendDeps(b []byte, deps []dependency) []byte {
	b = binary.AppendUvarint(b, uint64(len(deps)))
	for _, d := range deps {
		b = binary.LittleEndian.AppendUint64(b, d.origin)
		b = binary.AppendUvarint(b, d.seq)
	}
	return b
}

// reader parses a frame. After an error it is bad, and returns zeros.
type reader struct {
	b   []byte
	bad bool
}

func (r *reader) take(n uint64) []byte {
	if r.bad || n > uint64(len(r.b)) {
		r.bad = true
		return nil
	}
	out := r.b[:n:n]
	r.b = r.b[n:]
	return out
}

func (r *reader) u8() byte {
	if b := r.take(1); !r.bad {
		return b[0]
	}
	return 0
}

func (r *reader) u64() uint64 {
	if b := r.take(8); !r.bad {
		return binary.LittleEndian.Uint64(b)
	}
	return 0
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if r.bad || n <= 0 || n != (bits.Len64(v|1)+6)/7 {
		r.bad = true
		return 0
	}
	r.b = r.b[n:]
	return v
}

// count reads the length of a list whose elements take at least the given bytes.
func (r *reader) count(least int) int {
	n := r.uvarint()
	if n > uint64(len(r.b)/least) {
		r.bad = true
		return 0
	}
	return int(n)
}

// end reports whether everything was read, and right.
func (r *reader) end() bool { return !r.bad && len(r.b) == 0 }

// next reads the update behind prev to u. Its dependencies are appended to u.deps[:0].
func (r *reader) next(prev *update, u *heldUpdate) bool {
	switch r.u8() {
	case 0:
		u.origin, u.seq = prev.origin, prev.seq+1
	case 1:
		u.origin, u.seq = r.u64(), r.uvarint()
	default:
		r.bad = true
	}
	from := r.b
	u.deps = u.deps[:0]
	for range r.count(9) {
		u.deps = append(u.deps, dependency{r.u64(), r.uvarint()})
	}
	body := r.take(r.uvarint())
	if r.bad || u.origin == 0 || u.seq == 0 {
		return false
	}
	u.data = from[: len(from)-len(r.b) : len(from)-len(r.b)]
	return parseRecord(body, &u.rec)
}

// record decodes the payload of u.
func (u *update) record() (rec codec.Record, ok bool) {
	r := reader{b: u.data}
	for range r.count(9) {
		r.u64()
		r.uvarint()
	}
	ok = parseRecord(r.take(r.uvarint()), &rec)
	return rec, ok
}

// parseRecord reads exactly one record.
func parseRecord(b []byte, rec *codec.Record) bool {
	r := codec.Bare(b)
	return r.Next(rec) && len(r.Rest()) == 0 && rec.Version != 0 && (rec.Kind == codec.KindChange || rec.Kind == codec.KindFlush)
}

// A MISSING frame is spans: uvarint count; each: origin u64, first uvarint, uvarint how
// many more.
func appendSpans(b []byte, spans []span) []byte {
	b = binary.AppendUvarint(b, uint64(len(spans)))
	for _, s := range spans {
		b = binary.LittleEndian.AppendUint64(b, s.origin)
		b = binary.AppendUvarint(b, s.first)
		b = binary.AppendUvarint(b, s.last-s.first)
	}
	return b
}

func parseSpans(b []byte) (spans []span, ok bool) {
	r := reader{b: b}
	for range r.count(10) {
		s := span{r.u64(), r.uvarint(), 0}
		s.last = s.first + r.uvarint()
		r.bad = r.bad || s.last < s.first
		spans = append(spans, s)
	}
	return spans, r.end()
}

// digest reports a member's version vector and state. On the wire its steady clock is
// the origin of a first entry with seq 0, which names no update.
type digest struct {
	flags     byte
	time      int64  // its clock, unix milliseconds
	steady    int64  // see core.steady; 0: not sent
	node      uint16 // that clock's bits in its versions
	hash      uint64 // of its whole vector
	cell      sketch.Cell
	floor     attune.Version // of its newest flush
	collected attune.Version // its GC horizon
	entries   []dependency   // what has changed in its vector, or all of it
}

const (
	digestFull       = 1 << iota // entries is the whole vector
	digestReady                  // it serves clients
	digestMissesPeer             // it receives nothing directly from some peers
	digestSlow                   // backpressure: its backend is overloaded
	digestFlags      = 1<<iota - 1
)

func (d *digest) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, d.flags)
	b = le.AppendUint64(b, uint64(d.time))
	b = le.AppendUint16(b, d.node)
	b = le.AppendUint64(b, d.hash)
	b = le.AppendUint64(b, d.cell.Key)
	b = le.AppendUint64(b, d.cell.Mark)
	b = le.AppendUint64(b, d.cell.Sum)
	b = le.AppendUint64(b, uint64(d.cell.Count))
	b = le.AppendUint64(b, uint64(d.floor))
	b = le.AppendUint64(b, uint64(d.collected))
	entries := d.entries
	if d.steady != 0 {
		entries = slices.Insert(slices.Clip(entries), 0, dependency{origin: uint64(d.steady)})
	}
	return appendDeps(b, entries)
}

func parseDigest(b []byte) (d digest, ok bool) {
	r := reader{b: b}
	d.flags = r.u8()
	d.time = int64(r.u64())
	d.node = uint16(r.u8()) | uint16(r.u8())<<8
	d.hash = r.u64()
	d.cell = sketch.Cell{Key: r.u64(), Mark: r.u64(), Sum: r.u64(), Count: int64(r.u64())}
	d.floor, d.collected = attune.Version(r.u64()), attune.Version(r.u64())
	for range r.count(9) {
		d.entries = append(d.entries, dependency{r.u64(), r.uvarint()})
	}
	if e := d.entries; len(e) > 0 && e[0].seq == 0 && e[0].origin != 0 {
		d.steady, d.entries = int64(e[0].origin), e[1:]
	}
	return d, r.end() && d.flags&^digestFlags == 0
}
