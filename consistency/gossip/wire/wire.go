// Package wire defines the parts of the peer protocol that the packages of the gossip engine share: the kinds of
// frames, the interface to the network, and the encodings that several packages or the journal use. Numbers are
// little-endian, or uvarints in their shortest form.
package wire

import (
	"encoding/binary"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/gossip/sketch"
	peerwire "github.com/attunekv/attune/internal/transport/wire"
)

// The kinds of frames, calls and streams between members. Package internal/transport/wire assigns their numbers.
const (
	FrameUpdates = peerwire.GossipUpdates
	FrameDigest  = peerwire.GossipDigest
	FrameCells   = peerwire.GossipCells
	FrameCellsOf = peerwire.GossipCellsOf
	FrameWant    = peerwire.GossipWant
	FrameRecords = peerwire.GossipRecords
	FrameGC      = peerwire.GossipGC
	FrameForward = peerwire.GossipForward
	FrameAnswer  = peerwire.GossipAnswer
	FrameFull    = peerwire.GossipFull
	FrameTrace   = peerwire.GossipTrace
	FrameMissing = peerwire.GossipMissing
	// FramesEnd follows the last kind of frame for the core and the owners.
	FramesEnd = FrameMissing + 1

	FrameStopped = peerwire.GossipStopped

	CallHello    = peerwire.CallHello
	CallOwners   = peerwire.CallOwners
	CallVector   = peerwire.CallVector
	CallTakeOver = peerwire.CallTakeOver
	StreamBytes  = peerwire.StreamBytes
)

// MaxBorrowed is the length in bytes up to which the memory of a received UPDATES frame is reused. A sender fills its
// frames up to that length.
const MaxBorrowed = cluster.MaxBorrowed

// Network carries frames to other members: a [cluster.Bus], or a simulation.
type Network interface {
	// Send queues a frame for a member and never blocks. If it returns false, the frame was certainly not sent.
	Send(to uint64, class cluster.Class, kind byte, body []byte) bool
	// SendJoined is Send of a body that consists of first and second. The caller may reuse first at once.
	SendJoined(to uint64, class cluster.Class, kind byte, first, second []byte) bool
	// Congested reports whether updates wait for the connection to a member.
	Congested(to uint64) bool
}

// Dependency names all updates of an origin up to Seq. A list of them is a version vector.
type Dependency struct{ Origin, Seq uint64 }

// AppendDeps appends a uvarint count and then, for each dependency, origin u64 and seq uvarint.
func AppendDeps(b []byte, deps []Dependency) []byte {
	b = binary.AppendUvarint(b, uint64(len(deps)))
	for _, d := range deps {
		b = binary.LittleEndian.AppendUint64(b, d.Origin)
		b = binary.AppendUvarint(b, d.Seq)
	}
	return b
}

// Mix returns the hash of one entry of a version vector. The hash of the vector is the XOR of these hashes.
func Mix(origin, seq uint64) uint64 {
	if seq == 0 {
		return 0
	}
	x := origin + seq*0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// AppendIDs appends a uvarint count and then each id as a u64.
func AppendIDs(b []byte, ids []uint64) []byte {
	b = binary.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = binary.LittleEndian.AppendUint64(b, id)
	}
	return b
}

// AppendCell appends a cell of a sketch as 4 u64.
func AppendCell(b []byte, c sketch.Cell) []byte {
	for _, word := range [...]uint64{c.Key, c.Mark, c.Sum, uint64(c.Count)} {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	return b
}

// Flag encodes a boolean as a byte.
func Flag(on bool) byte {
	if on {
		return 1
	}
	return 0
}
