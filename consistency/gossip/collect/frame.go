package collect

import (
	"encoding/binary"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// The steps of an agreement on a horizon. The step is the first byte of a frame.
const (
	// stepGather has no frame: between StepFixed and StepCover, the coordinator may reconcile with the members.
	stepGather byte = iota
	// StepRequest, to the coordinator: this member has tombstones.
	StepRequest
	// StepPrepare asks for a promise, and StepFixed gives it, with the number of the member's
	// newest update.
	StepPrepare
	StepFixed
	// StepCover asks whether a member has all updates, and StepCovered confirms it.
	StepCover
	StepCovered
	// StepCommit: the horizon is in use.
	StepCommit
	// StepRefuse, to the coordinator, and StepAbort, from it: the agreement has failed.
	StepRefuse
	StepAbort
	// StepWaive, to the coordinator or from it: the next agreement does not wait for stopped members.
	StepWaive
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

// frame is the message of one step. Every frame except a request and a waiver names the horizon of its agreement.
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
//	waive
//
// where expelled is uvarint count; each: id u64. Lists are in ascending order.
type frame struct {
	step         byte
	horizon      attune.Version
	base         attune.Version // the present horizon
	participants uint64         // a hash of the members that take part
	expelled     []uint64       // the members that do not take part
	seq          uint64
	unsure       bool // a member left that may have sent updates to some members only
	cell         sketch.Cell
	floor        attune.Version
	gather       bool              // reconcile with the coordinator before responding
	seqs         []wire.Dependency // the newest updates of the members that take part
	rest         uint64            // a hash of the vector's entries of other origins
	why          refusal
}

func (f *frame) append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, f.step)
	if f.step == StepWaive {
		return b
	}
	if f.step == StepRequest {
		return wire.AppendIDs(b, f.expelled)
	}
	b = le.AppendUint64(b, uint64(f.horizon))
	switch f.step {
	case StepPrepare:
		b = le.AppendUint64(b, uint64(f.base))
		b = le.AppendUint64(b, f.participants)
		b = wire.AppendIDs(b, f.expelled)
	case StepFixed:
		b = binary.AppendUvarint(b, f.seq)
		b = append(b, wire.Flag(f.unsure))
		b = wire.AppendCell(b, f.cell)
		b = le.AppendUint64(b, uint64(f.floor))
	case StepCover:
		b = append(b, wire.Flag(f.gather))
		b = wire.AppendDeps(b, f.seqs)
	case StepCovered:
		b = le.AppendUint64(b, f.rest)
	case StepRefuse:
		b = append(b, byte(f.why))
	}
	return b
}

func parseFrame(b []byte) (f frame, ok bool) {
	r := wire.NewReader(b)
	f.step = r.U8()
	if f.step == StepWaive {
		return f, r.End()
	}
	if f.step == StepRequest {
		f.expelled = r.IDs()
		return f, r.End()
	}
	f.horizon = attune.Version(r.U64())
	switch f.step {
	case StepPrepare:
		f.base, f.participants = attune.Version(r.U64()), r.U64()
		f.expelled = r.IDs()
	case StepFixed:
		f.seq, f.unsure = r.Uvarint(), r.Flag()
		f.cell = r.Cell()
		f.floor = attune.Version(r.U64())
	case StepCover:
		f.gather, f.seqs = r.Flag(), r.Vector()
	case StepCovered:
		f.rest = r.U64()
	case StepRefuse:
		f.why = refusal(r.U8())
		r.Bad = r.Bad || f.why == refuseNothing || f.why >= refusalsEnd
	}
	return f, r.End() && f.step > StepRequest && f.step < stepsEnd && f.horizon != 0
}
