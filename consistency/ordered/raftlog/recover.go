package raftlog

import (
	"bytes"
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/attunekv/attune/consistency/disk"
)

// replay is a log being read from disk, after the state (the snapshot) that it continues.
//
// It tracks four positions in the log: base is the last entry that the state includes, at.index the last entry that
// was read, at.hard.commit the last one that is known to be committed, and restarted the index of the last snapshot
// that was installed from a peer. While records are read, base stays fixed and the others may be on either side of it,
// because the oldest segment can begin before the state. Once [replay.Complete] has succeeded,
//
//	restarted <= base <= at.hard.commit <= at.index
//
// and memory holds exactly the entries from base+1 to at.index. If restarted is above base, the process ended before
// the installed snapshot was on disk, so entries are missing that the log claims. If base or commit is above at.index,
// the end of the log is lost.
type replay struct {
	memory                         // the entries after the state
	meta      *pb.SnapshotMetadata // the metadata of the state; nil if there is no state
	begun     bool
	at        position // end of the records read; commit is a lower bound
	stateTerm uint64   // the log's term for the state's last entry; 0 if that entry was not read
	restarted uint64   // index of the newest restart record
}

// State implements [disk.Contents].
func (r *replay) State(index uint64, head []byte) (err error) {
	r.meta, err = decodeMeta(index, head)
	if err == nil {
		r.reset(index, r.meta.GetTerm())
	}
	return err
}

// Segment checks a segment's start position. The first one sets it; later ones must continue the
// previous segment.
func (r *replay) Segment(_ uint64, head []byte) (uint64, error) {
	at, err := decodePosition(head)
	switch {
	case err != nil:
		return 0, err
	case !r.begun && at.index > r.base:
		return 0, disk.Damaged("entries %d to %d are missing", r.base+1, at.index)
	case !r.begun:
		if at.index == r.base {
			r.stateTerm = at.term
		}
	case at.index != r.at.index || at.term != r.at.term ||
		at.hard.term != r.at.hard.term || at.hard.vote != r.at.hard.vote:
		return 0, disk.Damaged("a segment does not continue the one before")
	}
	r.begun, r.at = true, at
	return at.index, nil
}

// Record implements [disk.Contents].
func (r *replay) Record(typ byte, payload []byte) (uint64, error) {
	err := disk.ErrBad
	switch typ {
	case disk.TypeBatch:
		err = r.batch(payload)
	case typeRestart:
		err = r.restart(payload)
	}
	return r.at.index, err
}

// batch replays one Save.
func (r *replay) batch(payload []byte) error {
	h, ents, err := decodeBatch(payload)
	if err != nil {
		return err
	}
	r.at.hard = h
	if len(ents) == 0 {
		return nil
	}
	first := ents[0].GetIndex()
	if first == 0 || first > r.at.index+1 {
		return fmt.Errorf("entry %d follows %d: %w", first, r.at.index, disk.ErrBad)
	}
	if r.last >= first {
		r.truncate(max(first, r.base+1))
	}
	if first <= r.base {
		r.stateTerm = 0
	}
	for i, e := range ents {
		index := e.GetIndex()
		if index == r.base {
			r.stateTerm = e.GetTerm()
		}
		if index > r.base {
			e.Data = bytes.Clone(e.Data) // so that one entry does not pin the batch
			r.put(ents[i : i+1])
		}
	}
	last := ents[len(ents)-1]
	r.at.index, r.at.term = last.GetIndex(), last.GetTerm()
	return nil
}

// restart replays one Install.
func (r *replay) restart(payload []byte) (err error) {
	r.at, err = decodePosition(payload)
	if err != nil {
		return err
	}
	r.reset(r.base, r.baseTerm)
	r.restarted, r.stateTerm = r.at.index, 0
	if r.at.index == r.base {
		r.stateTerm = r.at.term
	}
	return nil
}

// Complete implements [disk.Contents]. It checks that the state and the log fit together.
func (r *replay) Complete() error {
	switch {
	case r.restarted > r.base:
		return &disk.Unproven{Reason: fmt.Sprintf("the snapshot installed at %d was not on disk yet when the process ended", r.restarted)}
	case r.base > r.at.index:
		return disk.Damaged("the state is of entry %d, and the log ends at %d", r.base, r.at.index)
	case r.stateTerm != 0 && r.stateTerm != r.meta.GetTerm():
		return disk.Damaged("the state is of entry %d in term %d, which the log has in term %d", r.base, r.meta.GetTerm(), r.stateTerm)
	case r.at.hard.commit > r.at.index:
		return disk.Damaged("entry %d is committed, and the log ends at %d", r.at.hard.commit, r.at.index)
	}
	// The state's entries are committed, even if no Save recorded it.
	r.at.hard.commit = max(r.at.hard.commit, r.base)
	return nil
}
