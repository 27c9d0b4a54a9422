package raftlog

import (
	"bytes"
	"slices"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/consistency/disk"
)

// Salvage is the readable part of a damaged or incomplete log.
type Salvage struct {
	*disk.Salvage
	// Entries are the entries that could be read, in ascending order. There may be gaps.
	Entries []*pb.Entry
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
