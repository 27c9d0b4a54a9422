package state

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/spill"
	"github.com/attunekv/attune/replica"
)

// Kinds of records in the journal.
const (
	recordUpdate byte = iota + 3 // followed by an update, with explicit origin and seq
	recordGC                     // followed by a version: the GC horizon
	recordFloor                  // followed by a version: the flush floor
	recordEntry                  // followed by a reconciled entry: see wire.AppendEntry
	recordVector                 // followed by a version vector that this member covers
)

// headFormat is the first byte of the head of a checkpoint.
const headFormat = 1

var errFormat = errors.New("the data directory was not written by this version of attune")

// spillBacklog is the size in bytes from which the records of one installed transfer wait in the temporary file.
const spillBacklog = 1 << 20

// backlog holds the data that waits for the journal.
type backlog struct {
	records spill.Buffer // see journal.AppendRecord
	next    uint64       // the updates from this ring position on are not in records yet
	unsent  []Unsent
	saved   int64 // see State.SavedBefore

	batch   Batch // reused by Unsaved, like scratch
	scratch budget.Scratch
}

// Unsent identifies a change whose value is not sent to the backend until the change is in the journal.
type Unsent struct {
	Hash    attune.KeyHash
	Version attune.Version
}

// Batch is one write to the journal.
type Batch struct {
	Records spill.Buffer
	Unsent  []Unsent // to be released to the backend afterwards

	next  uint64            // the ring position after the last update of the batch
	added int64             // Ring.added at that position
	taken int64             // when Unsaved returned it, in unix milliseconds
	seqs  []wire.Dependency // the vector entries that digests may report once the batch is saved
}

// Durable reports whether changes wait for the journal, which is the case after Load.
func (s *State) Durable() bool { return s.backlog != nil }

// HoldBytes delays, from now on, each write to a durable backend until its change is in the journal. Otherwise the
// write could overwrite a value that the index refers to after a crash, and both the new change and the old value
// would be lost.
func (s *State) HoldBytes() { s.holdsBytes = s.Replica.Values.HoldBytes() }

// deferBackendWrite records that the value of c must be released to the backend once c is in the journal.
func (s *State) deferBackendWrite(c *attune.Change) {
	if s.Replica.Enqueues(c) {
		s.backlog.unsent = append(s.backlog.unsent, Unsent{c.Key.Hash, c.Item.Version})
		s.Wake()
	}
}

// Sendable returns the ring position before which updates may be sent to peers. If there is a journal, these updates
// are in it.
func (s *State) Sendable() uint64 { return min(s.Ring.keep, s.Ring.Next()) }

// DiskBehind reports whether so much waits for the journal, or for a durable backend, that updates of peers are
// dropped. Retransmission or reconciliation recovers them.
func (s *State) DiskBehind() bool {
	journalBehind := s.Durable() && s.Ring.added-s.Ring.saved+int64(len(s.backlog.records.Tail)) > int64(s.Ring.Limit+s.Aside)
	return journalBehind || (s.holdsBytes && s.Replica.Queue().Overfull())
}

// queueRecord queues a journal record, which is written after the updates that are now in the ring.
func (s *State) queueRecord(kind byte, fill func([]byte) []byte) {
	if s.Durable() {
		records := &s.backlog.records
		records.Tail = journal.AppendRecord(s.appendUpdates(records.Tail), func(b []byte) []byte { return fill(append(b, kind)) })
		s.Wake()
	}
}

// appendUpdates appends the records of the updates that were added to the ring since its last call.
func (s *State) appendUpdates(records []byte) []byte {
	for l := s.backlog; l.next < s.Ring.Next(); l.next++ {
		records = journal.AppendRecord(records, func(b []byte) []byte {
			return wire.AppendUpdate(append(b, recordUpdate), wire.Update{}, s.Ring.At(l.next))
		})
	}
	return records
}

// fitBacklog moves the queued records to the temporary file, if they are many.
func (s *State) fitBacklog() {
	if s.Durable() && len(s.backlog.records.Tail) >= spillBacklog {
		s.backlog.records.Spill(s.Replica.Spill())
	}
}

// DropUnsaved frees the records that wait for the journal, once that is closed.
func (s *State) DropUnsaved() {
	if s.Durable() {
		s.backlog.records.Free()
		s.backlog.batch.Records.Free()
	}
}

func (s *State) queueVersion(kind byte, v attune.Version) {
	s.queueRecord(kind, func(b []byte) []byte { return binary.LittleEndian.AppendUint64(b, uint64(v)) })
}

func (s *State) queueVector(vector []wire.Dependency) {
	s.queueRecord(recordVector, func(b []byte) []byte { return wire.AppendDeps(b, vector) })
}

func (s *State) queueEntry(c *attune.Change) {
	s.queueRecord(recordEntry, func(b []byte) []byte {
		return wire.AppendEntry(b, &replica.Held{Key: c.Key, Item: c.Item, Mark: MarkOf(c)}, false)
	})
}

// Unsaved returns all records that wait for the journal. The caller writes them, which needs no lock, and calls
// MarkSaved before it calls Unsaved again.
func (s *State) Unsaved() *Batch {
	l := s.backlog
	b := &l.batch
	*b = Batch{Records: l.records, Unsent: l.unsent, next: s.Ring.Next(), added: s.Ring.added, taken: s.Clock.Now(), seqs: b.seqs[:0]}
	if b.Records.Tail == nil {
		b.Records.Tail = l.scratch.Take()
	}
	// Growing by steps would leave several times the size of a long batch as garbage.
	b.Records.Tail = s.appendUpdates(slices.Grow(b.Records.Tail, int(s.Ring.added-s.Ring.saved)))
	for _, p := range s.vector {
		if p.reported != p.seq {
			b.seqs = append(b.seqs, wire.Dependency{Origin: p.origin, Seq: p.seq})
		}
	}
	l.records, l.unsent = spill.Buffer{}, nil
	return b
}

// MarkSaved allows the updates of b to be sent and acknowledged. b.Records must not be used afterwards.
func (s *State) MarkSaved(b *Batch) {
	s.Ring.keep, s.Ring.saved = b.next, b.added
	s.backlog.saved = b.taken
	s.backlog.scratch.Return(b.Records.Tail)
	b.Records.Free()
	for _, d := range b.seqs {
		s.report(s.progressOf(d.Origin), d.Seq)
	}
}

// SavedBefore returns 0 if [State.Reported] has all updates that have taken effect. Otherwise it returns a time, in unix
// milliseconds, before which it has all.
func (s *State) SavedBefore() int64 {
	if !s.Durable() {
		return 0
	}
	for _, p := range s.vector {
		if p.reported != p.seq {
			return s.backlog.saved
		}
	}
	return 0
}

// Head returns the head of a checkpoint: the GC horizon and the version vector. The replica follows it.
func (s *State) Head() []byte {
	b := binary.LittleEndian.AppendUint64([]byte{headFormat}, uint64(s.Replica.Index.Collected()))
	return wire.AppendDeps(b, s.Vector())
}

// readHead reads what Head wrote, sets the GC horizon, and returns the vector.
func (s *State) readHead(in *disk.StateReader) ([]wire.Dependency, error) {
	head, err := disk.ReadHead(in, 64<<20)
	if err != nil {
		return nil, err
	}
	r := wire.NewReader(head)
	format, horizon, vector := r.U8(), attune.Version(r.U64()), r.Deps(nil)
	if format != headFormat || !r.End() {
		return nil, errFormat
	}
	s.Replica.Index.SetCollected(horizon)
	return vector, nil
}

// Load restores a new State from its journal. From then on, changes wait for the journal.
func (s *State) Load(ctx context.Context, j *journal.Journal) error {
	s.loading = true
	defer func() { s.loading = false }()
	s.Replica.Values.BeginReplay()
	defer s.Replica.Values.EndReplay()
	err := j.LoadState(func(_ uint64, in *disk.StateReader) error {
		vector, err := s.readHead(in)
		if err != nil {
			return err
		}
		for _, d := range vector {
			s.skipTo(d, 0)
		}
		return s.Replica.Transfer.ReadState(ctx, in)
	})
	if err == nil {
		err = j.Replay(func(record []byte) error { return s.replay(record, true) })
	}
	if err != nil {
		return err
	}
	s.Rescan()
	s.Ring.keep, s.Ring.saved = s.Ring.Next(), s.Ring.added
	s.backlog = &backlog{next: s.Ring.Next(), saved: s.Clock.Now()}
	return nil
}

// Salvage reads the entries of a damaged journal into the replica, without their vector.
func (s *State) Salvage(ctx context.Context, rest *disk.Salvage) error {
	err := rest.State(func(_ uint64, in *disk.StateReader) error {
		if _, err := s.readHead(in); err != nil {
			return err
		}
		return s.Replica.Transfer.InstallSalvaged(ctx, in)
	})
	if err != nil {
		return err
	}
	return journal.EachSalvaged(rest, func(record []byte) error { return s.replay(record, false) })
}

// replay applies a journal record to the replica. With withVector, it also updates the vector and the ring.
func (s *State) replay(record []byte, withVector bool) error {
	var (
		u       wire.Decoded // for recordEntry and recordFloor, only u.Record is set
		horizon attune.Version
		vector  []wire.Dependency
	)
	r, ok := wire.NewReader(bytes.Clone(record)), true // the ring and the backend keep parts of it
	kind := r.U8()
	switch kind {
	case recordUpdate:
		ok = r.Update(&wire.Update{}, &u)
	case recordEntry:
		u.Record.Change, ok = r.Entry()
		u.Record.Version = u.Record.Change.Item.Version
	case recordFloor:
		u.Record.Version = attune.Version(r.U64())
	case recordGC:
		horizon = attune.Version(r.U64())
	case recordVector:
		vector = r.Deps(nil)
	default:
		ok = false
	}
	if !ok || !r.End() {
		return errFormat
	}
	switch kind {
	case recordUpdate, recordEntry:
		s.apply(&u.Record, s.Clock.Mono())
	case recordFloor:
		s.RaiseFloor(u.Record.Version)
	case recordGC:
		s.Replica.Index.SetCollected(horizon)
		s.expireReplayed()
	}
	if !withVector {
		return nil
	}
	if u.Seq > s.Seq(u.Origin) {
		s.advance(s.progressOf(u.Origin), u.Seq, 0)
		s.Ring.add(u.Update)
	}
	for _, d := range vector {
		s.skipTo(d, 0)
	}
	return nil
}

// expireReplayed frees the values that had expired at the horizon that a replay has reached. A journal has no record of that, and
// may be as large as the cache. A later time would not do, as a further record may be a touch from before it.
func (s *State) expireReplayed() {
	if s.Replica.Immediate() && s.Replica.Room.Over() {
		horizon := min(hlc.Millis(s.Replica.Index.Collected()), s.Clock.Now())
		s.Replica.FreeExpired(horizon - s.MaxSkew.Milliseconds())
	}
}
