package gossip

import (
	"encoding/binary"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
)

// Steps of an agreement on a horizon: the first byte of a frame of it.
const (
	// stepRequest, to the coordinator: this member has tombstones.
	stepRequest byte = 1 + iota
	// stepPrepare asks for a promise, and stepFixed gives it, with the number of the member's
	// newest update.
	stepPrepare
	stepFixed
	// stepCover asks whether a member has all updates, and stepCovered confirms it.
	stepCover
	stepCovered
	// stepCommit: the horizon is in use.
	stepCommit
	// stepRefuse, to the coordinator, and stepAbort, from it: the agreement has failed.
	stepRefuse
	stepAbort
	stepsEnd
)

// refusal is why a member gives no promise.
type refusal byte

const (
	refuseNothing refusal = iota
	refuseUnsynced
	refuseBehind
	refuseBusy
	refuseMembers
	refuseAlive
	refuseClock
	refusalsEnd
)

func (r refusal) String() string {
	return [refusalsEnd]string{
		"", "its initial sync is not complete", "it has another horizon", "it is busy with another horizon",
		"it knows other members", "it sees one that was to be expelled", "its clock is too far behind",
	}[r]
}

// gcFrame is one step. All but a request name the horizon they are about.
//
//	step u8
//	request             expelled
//	prepare  horizon u64    base u64, participants u64, expelled
//	fixed    horizon u64    seq uvarint, unsure u8, cell 4*u64, floor u64
//	cover    horizon u64    gather u8, uvarint count; each: origin u64, seq uvarint
//	covered  horizon u64    rest u64
//	commit   horizon u64
//	refuse   horizon u64    why u8
//	abort    horizon u64
//
// where expelled is uvarint count; each: id u64. Lists are in ascending order.
type gcFrame struct {
	step         byte
	horizon      attune.Version
	base         attune.Version // the present horizon
	participants uint64         // a hash of the members that take part
	expelled     []uint64       // members that do not
	seq          uint64
	unsure       bool // a member left that may have sent updates to some members only
	cell         sketch.Cell
	floor        attune.Version
	gather       bool         // reconcile with the coordinator before responding
	seqs         []dependency // the newest updates of the members that take part
	rest         uint64       // a hash of the vector's entries of other origins
	why          refusal
}

func (f *gcFrame) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, f.step)
	if f.step == stepRequest {
		return appendIDs(b, f.expelled)
	}
	b = le.AppendUint64(b, uint64(f.horizon))
	switch f.step {
	case stepPrepare:
		b = le.AppendUint64(b, uint64(f.base))
		b = le.AppendUint64(b, f.participants)
		b = appendIDs(b, f.expelled)
	case stepFixed:
		b = binary.AppendUvarint(b, f.seq)
		b = append(b, flag(f.unsure))
		for _, w := range []uint64{f.cell.Key, f.cell.Mark, f.cell.Sum, uint64(f.cell.Count), uint64(f.floor)} {
			b = le.AppendUint64(b, w)
		}
	case stepCover:
		b = append(b, flag(f.gather))
		b = binary.AppendUvarint(b, uint64(len(f.seqs)))
		for _, d := range f.seqs {
			b = le.AppendUint64(b, d.origin)
			b = binary.AppendUvarint(b, d.seq)
		}
	case stepCovered:
		b = le.AppendUint64(b, f.rest)
	case stepRefuse:
		b = append(b, byte(f.why))
	}
	return b
}

func parseGC(b []byte) (f gcFrame, ok bool) {
	r := reader{b: b}
	f.step = r.u8()
	if f.step == stepRequest {
		f.expelled = r.ids()
		return f, r.end()
	}
	f.horizon = attune.Version(r.u64())
	switch f.step {
	case stepPrepare:
		f.base, f.participants = attune.Version(r.u64()), r.u64()
		f.expelled = r.ids()
	case stepFixed:
		f.seq, f.unsure = r.uvarint(), r.flag()
		f.cell = sketch.Cell{Key: r.u64(), Mark: r.u64(), Sum: r.u64(), Count: int64(r.u64())}
		f.floor = attune.Version(r.u64())
	case stepCover:
		f.gather = r.flag()
		last := uint64(0)
		for range r.count(9) {
			d := dependency{r.u64(), r.uvarint()}
			r.bad = r.bad || d.origin <= last || d.seq == 0
			last = d.origin
			f.seqs = append(f.seqs, d)
		}
	case stepCovered:
		f.rest = r.u64()
	case stepRefuse:
		f.why = refusal(r.u8())
		r.bad = r.bad || f.why == refuseNothing || f.why >= refusalsEnd
	}
	return f, r.end() && f.step > stepRequest && f.step < stepsEnd && f.horizon != 0
}

func flag(on bool) byte {
	if on {
		return 1
	}
	return 0
}

// flag reads a byte that is 0 or 1.
func (r *reader) flag() bool {
	b := r.u8()
	r.bad = r.bad || b > 1
	return b == 1
}

func appendIDs(b []byte, ids []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = binary.LittleEndian.AppendUint64(b, id)
	}
	return b
}

// ids reads a list of ids, each once and in ascending order.
func (r *reader) ids() (ids []uint64) {
	last := uint64(0)
	for range r.count(8) {
		id := r.u64()
		r.bad = r.bad || id <= last
		last = id
		ids = append(ids, id)
	}
	return ids
}
