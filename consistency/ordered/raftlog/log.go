package raftlog

import (
	"errors"
	"fmt"
	"io"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/internal/resource/budget"
)

// Log is the log of one member of one Raft group. One goroutine uses it, except where a method says
// otherwise.
type Log struct {
	*disk.Log     // keeps nothing on disk if there is no directory
	memory        memory
	hard          hard
	conf          *pb.ConfState
	snapshot      func() (*pb.Snapshot, error)
	commitUnsaved bool // the commit index on disk is older than hard.commit
	scratch       budget.Scratch
}

var _ raft.Storage = (*Log)(nil)

// Open opens the log in o.Dir, with all its entries after the state there, or an empty one: see
// [disk.OpenLog]. It reads all the files, which may be slow.
func Open(o disk.Options) (*Log, error) {
	l := new(Log)
	l.memory.reset(0, 0)
	r := new(replay)
	r.reset(0, 0)
	var err error
	l.Log, err = disk.OpenLog(o, disk.Raft, r, func() []byte { return l.position().append(nil) })
	if err != nil {
		return nil, err
	}
	if _, known := l.Identity(); known {
		l.memory, l.hard, l.conf = r.memory, r.at.hard, r.meta.GetConfState()
	}
	return l, nil
}

// Save saves hs, unless it is nil or empty, and ents. The first of ents replaces the entry with the same index, and
// all later entries. Save is one [disk.Log.Append]: after an error the caller must exit the process. A hard state
// that differs only in commit is written with the next entries, by SaveCommit or by Close. Entries are not copied,
// and must not be modified.
func (l *Log) Save(hs *pb.HardState, ents []*pb.Entry) error {
	h := l.hard
	if !raft.IsEmptyHardState(hs) {
		h = hardOf(hs)
	}
	for i, e := range ents {
		first := ents[0].GetIndex()
		if first <= l.memory.base || first > l.memory.last+1 || e.GetIndex() != first+uint64(i) {
			return fmt.Errorf("entry %d, number %d of a batch that begins with %d, does not fit a log from %d to %d",
				e.GetIndex(), i, first, l.memory.base+1, l.memory.last)
		}
	}
	if len(ents) > 0 || h.term != l.hard.term || h.vote != l.hard.vote {
		if err := l.append(h, ents); err != nil {
			return err
		}
	} else if h.commit != l.hard.commit {
		l.commitUnsaved = true
	}
	l.hard = h
	l.memory.put(ents)
	return nil
}

// SaveCommit writes the commit index, if Save has deferred that. It fails like Save.
func (l *Log) SaveCommit() error {
	if !l.commitUnsaved {
		return nil
	}
	return l.append(l.hard, nil)
}

// append writes a batch.
func (l *Log) append(h hard, ents []*pb.Entry) error {
	err := l.Append(disk.TypeBatch, func(b []byte, end uint64) ([]byte, uint64) {
		if len(ents) > 0 {
			end = ents[len(ents)-1].GetIndex()
		}
		return appendBatch(b, h, ents), end
	})
	if err != nil {
		return fmt.Errorf("write the Raft log: %w", err)
	}
	l.commitUnsaved = false
	return nil
}

// position returns the log's end.
func (l *Log) position() position {
	return position{l.hard, l.memory.last, l.memory.term(l.memory.last)}
}

// Install empties the log, which continues after a peer's snapshot with the given index, term and members. The
// directory then needs a state at least that new: if the process ends before the next SaveState returns, Open finds
// it incomplete. So SaveState should follow at once, and precede any acknowledgement that a quorum depends on.
// Errors: [raft.ErrSnapOutOfDate] if the log begins at index or later; the errors of Save, after which the caller
// must exit.
func (l *Log) Install(index, term uint64, cs *pb.ConfState) error {
	if index <= l.memory.base {
		return raft.ErrSnapOutOfDate
	}
	err := l.Append(typeRestart, func(b []byte, _ uint64) ([]byte, uint64) {
		return position{l.hard, index, term}.append(b), index
	})
	if err != nil {
		return fmt.Errorf("write the Raft log: %w", err)
	}
	l.commitUnsaved = false
	l.memory.reset(index, term)
	l.hard.commit = max(l.hard.commit, index) // a snapshot contains only committed entries
	l.conf = cs
	return nil
}

// SaveState calls [disk.Log.SaveState] for the state machine as of entry meta.Index, which must have been saved. meta
// also has the term of that entry, and the members at that point. Any goroutine may call SaveState.
func (l *Log) SaveState(meta *pb.SnapshotMetadata, write func(io.Writer) error) error {
	head, err := proto.Marshal(meta)
	if err != nil {
		return err
	}
	return l.Log.SaveState(meta.GetIndex(), head, write)
}

// LoadState is [disk.Log.LoadState].
func (l *Log) LoadState(read func(meta *pb.SnapshotMetadata, in *disk.StateReader) error) error {
	return l.Log.LoadState(withMeta(read))
}

// withMeta wraps read so that it receives the metadata that SaveState writes before a state.
func withMeta(read func(meta *pb.SnapshotMetadata, in *disk.StateReader) error) func(uint64, *disk.StateReader) error {
	return func(index uint64, in *disk.StateReader) error {
		meta, err := decodeMeta(index, in.Head)
		if err != nil {
			return err
		}
		return read(meta, in)
	}
}

// decodeMeta decodes the head of a state. It returns disk.ErrBad if head is invalid, or names another index.
func decodeMeta(index uint64, head []byte) (*pb.SnapshotMetadata, error) {
	meta := new(pb.SnapshotMetadata)
	if proto.Unmarshal(head, meta) != nil || meta.GetIndex() != index {
		return nil, disk.ErrBad
	}
	return meta, nil
}

// Close is [disk.Log.Close].
func (l *Log) Close() error {
	err := l.SaveCommit()
	l.Compact(l.memory.spilledThrough())
	return errors.Join(err, l.Log.Close())
}

// Forget is [disk.Log.Forget].
func (l *Log) Forget() error {
	l.Compact(l.memory.spilledThrough())
	return l.Log.Forget()
}
