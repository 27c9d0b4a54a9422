package raftlog

import (
	"bytes"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/consistency/disk"
)

// Salvage is the readable part of a damaged or incomplete log.
type Salvage struct {
	*disk.Salvage
	// Entries are the entries that could be read, in ascending order. There may be gaps.
	Entries []*pb.Entry
}

// Salvage returns the readable part of the log that Open set aside, or nil. Until the next SaveState has returned, a
// restart begins with that part again.
func (l *Log) Salvage() (*Salvage, error) {
	r, err := l.Log.Salvage()
	if r == nil || err != nil {
		return nil, err
	}
	return ReadSalvage(r)
}

// ReadSalvage reads the segments of a directory that no process uses.
func ReadSalvage(r *disk.Salvage) (*Salvage, error) {
	rest := &Salvage{Salvage: r}
	err := r.Records(func(typ byte, payload []byte) error {
		if typ != disk.TypeBatch {
			return nil
		}
		_, ents, err := decodeBatch(bytes.Clone(payload))
		if err != nil || len(ents) == 0 {
			return nil // the record is intact, but empty or written by another version
		}
		// The first entry replaces the entry with the same index, and all later entries.
		at, _ := slices.BinarySearchFunc(rest.Entries, ents[0].GetIndex(), func(e *pb.Entry, i uint64) int {
			return int(int64(e.GetIndex() - i))
		})
		rest.Entries = append(rest.Entries[:at], ents...)
		return nil
	})
	return rest, err
}

// State calls read with the newest state that can be read, as [disk.Salvage.State] does.
func (r *Salvage) State(read func(meta *pb.SnapshotMetadata, in *disk.StateReader) error) error {
	return r.Salvage.State(withMeta(read))
}

// Alone reports whether the group had no other member at the end of the readable log. If so, no other copy of the
// data exists.
func (r *Salvage) Alone() (bool, error) {
	id := r.Manifest.ID.ID
	others := make(map[uint64]bool)
	last := uint64(0)
	err := r.State(func(meta *pb.SnapshotMetadata, _ *disk.StateReader) error {
		last = meta.GetIndex()
		cs := meta.GetConfState()
		for _, ids := range [][]uint64{cs.GetVoters(), cs.GetLearners(), cs.GetVotersOutgoing(), cs.GetLearnersNext()} {
			for _, other := range ids {
				others[other] = true
			}
		}
		return nil
	})
	for _, e := range r.Entries {
		cc := new(pb.ConfChangeV2)
		if e.GetIndex() <= last || e.GetType() != pb.EntryConfChangeV2 || proto.Unmarshal(e.GetData(), cc) != nil {
			continue
		}
		for _, ch := range cc.GetChanges() {
			others[ch.GetNodeId()] = ch.GetType() != pb.ConfChangeRemoveNode
		}
	}
	delete(others, id)
	for _, member := range others {
		if member {
			return false, err
		}
	}
	return true, err
}
