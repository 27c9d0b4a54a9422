package raftlog

import (
	"encoding/binary"
	"slices"

	"github.com/attunekv/attune/internal/transport/wire"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/consistency/disk"
)

// typeRestart is the type of the record that Install writes.
const typeRestart = disk.TypeOwn

const (
	hardLen = 24 // bytes of an encoded hard state
	// minEntry is the minimum length of an encoded entry, in bytes.
	minEntry = 3
)

var le = binary.LittleEndian

// hard is a [pb.HardState] without pointers.
type hard struct{ term, vote, commit uint64 }

func hardOf(hs *pb.HardState) hard {
	return hard{hs.GetTerm(), hs.GetVote(), hs.GetCommit()}
}

// state converts h for Raft; nil if empty.
func (h hard) state() *pb.HardState {
	if h == (hard{}) {
		return nil
	}
	return &pb.HardState{Term: new(h.term), Vote: new(h.vote), Commit: new(h.commit)}
}

func (h hard) append(b []byte) []byte {
	b = le.AppendUint64(b, h.term)
	b = le.AppendUint64(b, h.vote)
	return le.AppendUint64(b, h.commit)
}

func (h *hard) decode(b []byte) {
	*h = hard{le.Uint64(b), le.Uint64(b[8:]), le.Uint64(b[16:])}
}

// position is the end of a log.
type position struct {
	hard  hard
	index uint64 // index of the last entry
	term  uint64 // term of the last entry
}

func (p position) append(b []byte) []byte {
	return le.AppendUint64(le.AppendUint64(p.hard.append(b), p.index), p.term)
}

func decodePosition(b []byte) (p position, err error) {
	if len(b) != hardLen+16 {
		return p, disk.ErrBad
	}
	p.hard.decode(b)
	p.index, p.term = le.Uint64(b[hardLen:]), le.Uint64(b[hardLen+8:])
	return p, nil
}

// appendBatch appends the payload of a batch.
func appendBatch(b []byte, h hard, ents []*pb.Entry) []byte {
	b = le.AppendUint32(h.append(b), uint32(len(ents)))
	var first uint64
	if len(ents) > 0 {
		first = ents[0].GetIndex()
	}
	b = le.AppendUint64(b, first)
	size := 0
	for _, e := range ents {
		size += 2*binary.MaxVarintLen64 + 1 + len(e.GetData())
	}
	b = slices.Grow(b, size) // growing by steps would leave several times the size of a long batch as garbage
	for _, e := range ents {
		b = binary.AppendUvarint(b, e.GetTerm())
		b = append(b, byte(e.GetType()))
		b = binary.AppendUvarint(b, uint64(len(e.GetData())))
		b = append(b, e.GetData()...)
	}
	return b
}

// decodeBatch is the reverse of appendBatch. The entries' Data point into b.
func decodeBatch(b []byte) (h hard, ents []*pb.Entry, err error) {
	if len(b) < hardLen+12 {
		return h, nil, disk.ErrBad
	}
	h.decode(b)
	n, index := le.Uint32(b[hardLen:]), le.Uint64(b[hardLen+4:])
	b = b[hardLen+12:]
	if uint64(n) > uint64(len(b)/minEntry) || index+uint64(n) < index {
		return h, nil, disk.ErrBad
	}
	ents = make([]*pb.Entry, 0, n)
	r := wire.Reader{Rest: b}
	for range n {
		term, typ, data := r.Uvarint(), pb.EntryType(r.U8()), r.Sized()
		if _, known := pb.EntryType_name[int32(typ)]; r.Bad || !known {
			return h, nil, disk.ErrBad
		}
		e := &pb.Entry{Term: new(term), Index: new(index), Type: new(typ)}
		if len(data) > 0 {
			e.Data = data
		}
		ents = append(ents, e)
		index++
	}
	if !r.End() {
		return h, nil, disk.ErrBad
	}
	return h, ents, nil
}
