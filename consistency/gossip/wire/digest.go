package wire

import (
	"encoding/binary"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
)

// Digest reports a member's version vector and state. On the wire, Steady is encoded as the origin of an extra first
// entry with seq 0, which names no update.
type Digest struct {
	Flags   byte
	Time    int64  // the sender's clock, in unix milliseconds
	Steady  int64  // see hlc.Clock.Steady; 0 if it was not sent
	Node    uint16 // the node bits of the versions that the sender issues
	Hash    uint64 // hash of the sender's whole version vector
	Cell    sketch.Cell
	Floor   attune.Version // version of the sender's newest flush
	Horizon attune.Version // the sender's GC horizon
	Entries []Dependency   // the changed entries of the vector; with DigestFull, all entries
}

// Flags of a digest.
const (
	DigestFull       = 1 << iota // Entries is the whole vector
	DigestReady                  // the sender serves clients
	DigestMissesPeer             // the sender receives nothing directly from some peers
	DigestSlow                   // backpressure: the sender's backend is overloaded
	digestFlags      = 1<<iota - 1
)

// Append appends the body of a DIGEST frame.
func (d *Digest) Append(b []byte) []byte {
	le := binary.LittleEndian
	b = append(b, d.Flags)
	b = le.AppendUint64(b, uint64(d.Time))
	b = le.AppendUint16(b, d.Node)
	b = le.AppendUint64(b, d.Hash)
	b = AppendCell(b, d.Cell)
	b = le.AppendUint64(b, uint64(d.Floor))
	b = le.AppendUint64(b, uint64(d.Horizon))
	entries := d.Entries
	if d.Steady != 0 {
		entries = slices.Insert(slices.Clip(entries), 0, Dependency{Origin: uint64(d.Steady)})
	}
	return AppendDeps(b, entries)
}

// ParseDigest reads a DIGEST frame.
func ParseDigest(b []byte) (d Digest, ok bool) {
	r := NewReader(b)
	d.Flags = r.U8()
	d.Time = int64(r.U64())
	d.Node = uint16(r.U8()) | uint16(r.U8())<<8
	d.Hash = r.U64()
	d.Cell = r.Cell()
	d.Floor, d.Horizon = attune.Version(r.U64()), attune.Version(r.U64())
	d.Entries = r.Deps(nil)
	if e := d.Entries; len(e) > 0 && e[0].Seq == 0 && e[0].Origin != 0 {
		d.Steady, d.Entries = int64(e[0].Origin), e[1:]
	}
	return d, r.End() && d.Flags&^digestFlags == 0
}
