package wire

import (
	"encoding/binary"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sketch"
)

// Digest reports a member's version vector and state. On the wire, Steady, Saved and Valueless are encoded as the origins of
// extra first entries with seq 0, which name no update. Each is sent only if those before it are not 0.
type Digest struct {
	Flags   byte
	Time    int64  // the sender's clock, in unix milliseconds
	Steady  int64  // see hlc.Clock.Steady; 0 if it was not sent
	Saved   int64  // if the vector lacks updates that wait for the journal, the Time before which it has all; else 0 or Time
	Node    uint16 // the node bits of the versions that the sender issues
	Hash    uint64 // hash of the sender's whole version vector
	Cell    sketch.Cell
	Floor   attune.Version // version of the sender's newest flush
	Horizon attune.Version // the sender's GC horizon
	Entries []Dependency   // the changed entries of the vector; with DigestFull, all entries

	// Valueless is the version up to which the sender may lack the values of updates in its vector.
	Valueless attune.Version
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
	var times []Dependency
	for _, time := range []uint64{uint64(d.Steady), uint64(d.Saved), uint64(d.Valueless)} {
		if time == 0 {
			break
		}
		times = append(times, Dependency{Origin: time})
	}
	return AppendDeps(b, append(times, d.Entries...))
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
	var valueless int64
	for _, time := range []*int64{&d.Steady, &d.Saved, &valueless} {
		if e := d.Entries; len(e) > 0 && e[0].Seq == 0 && e[0].Origin != 0 {
			*time, d.Entries = int64(e[0].Origin), e[1:]
		}
	}
	d.Valueless = attune.Version(valueless)
	return d, r.End() && d.Flags&^digestFlags == 0
}
