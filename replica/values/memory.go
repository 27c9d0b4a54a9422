package values

import (
	"context"
	"errors"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/writebehind"
)

// Memory is the Store in this process. It is exported so that gets can call it directly.
//
// An entry has the handle of its record, or 0 if it is bare or its value is missing. The lock of the segment guards both.
// A record has no stamp, and is never stale: it is freed when its entry names other bytes.
type Memory struct{ common }

func openMemory(o Options, b kvadapter.Memory) *Memory {
	st := new(Memory)
	st.init(st, o, room.Memory)
	st.records, st.firstHandle = b.Attach(&st.common), 1
	st.hasValues = true
	st.queue = writebehind.Unused(b)
	return st
}

// Read returns the record of e as [kvadapter.Records.Read] does, and whether there is one.
func (st *Memory) Read(e *index.Entry, buf []byte) (value []byte, ok bool) {
	if e.Record == 0 {
		return nil, false
	}
	return st.recordsOf(e).Read(e.Record, buf), true
}

// Prefetch loads the record of e into the processor's cache.
func (st *Memory) Prefetch(e *index.Entry) {
	if e.Record != 0 {
		st.recordsOf(e).Prefetch(e.Record)
	}
}

// The other exported methods implement [Store].

func (st *Memory) Put(s *index.Segment, e *index.Entry, key attune.Key, value []byte) error {
	err := st.records.Write(&e.Record, key, kvadapter.Record{Stamp: st.index.Stamp(s.StoredOf(e)), Value: value})
	if err != nil {
		st.Release(e)
	}
	return err
}

func (st *Memory) Expect(_ *index.Entry, key attune.Key) { st.missing.addNamed(key) }

func (st *Memory) Offer(s *index.Segment, rec Content) error {
	e, i := s.Find(rec.Key.Hash)
	if !st.index.Names(s, rec.Key, rec.Stored, rec.Size) || e.Record != 0 || rec.Key.Text == nil {
		return nil
	}
	st.missing.named.Take(rec.Key.Hash)
	st.learnKey(s, e, i, rec.Key)
	return st.Put(s, e, rec.Key, rec.Value)
}

// textOf returns the key of an entry, which is valid while the segment is locked, or nil if it has no record.
// current reports whether the record exists and has the size that the entry names.
func (st *Memory) textOf(e *index.Entry) (text []byte, current bool) {
	if e.Record == 0 {
		return nil, false
	}
	text, size := st.recordsOf(e).Head(e.Record)
	return text, size == e.Size()
}

// hasRecord reports whether a key has the record that its entry names.
func (st *Memory) hasRecord(key attune.KeyHash) (current bool) {
	s := st.index.Segment(key)
	s.Lock()
	defer s.Unlock()
	if e, _ := s.Find(key); e != nil {
		_, current = st.textOf(e)
	}
	return current
}

func (st *Memory) Copy(e *index.Entry, buf *[]byte) (text, value []byte) {
	text, current := st.textOf(e)
	if !current {
		return nil, nil
	}
	n := len(text)
	if e.Size() < kvadapter.Large {
		n += e.Size()
	}
	*buf = slices.Grow((*buf)[:0], n)
	text = append(*buf, text...)
	return text, st.recordsOf(e).Read(e.Record, text[len(text):])
}

func (st *Memory) Used() int64   { return st.records.Used() }
func (st *Memory) Unused() int64 { return st.records.Unused() }

func (st *Memory) Fits(n int) bool {
	most := int64(st.room.Granted(room.Memory).Most)
	return most == 0 || int64(n) <= most
}

func (*Memory) CanList() bool { return true }

func (st *Memory) Scan(ctx context.Context, fn func(text []byte, it attune.Item) bool) error {
	return st.scanIndex(ctx, fn)
}

func (st *Memory) All(ctx context.Context, _ *Job, _ Reader, fn ValueFunc) error {
	return st.Unsaved(ctx, fn)
}

func (st *Memory) Unsaved(ctx context.Context, fn ValueFunc) error {
	var recs []Content
	memory := make([]byte, 0, index.StepBytes+kvadapter.Large+index.WalkChunk*index.MaxKey) // backs recs
	copyRecords := func(s *index.Segment, entries []*index.Entry) {
		for _, e := range entries {
			st.Prefetch(e)
		}
		free := memory
		for _, e := range entries {
			text, value := st.Copy(e, &free)
			if text == nil || e.Version() <= st.index.Floor() {
				continue
			}
			recs = append(recs, Content{Key: attune.Key{Text: text}, Stored: s.StoredOf(e), Value: value})
			used := len(text)
			if len(value) < kvadapter.Large {
				used += len(value)
			}
			free = free[used:used]
		}
	}
	cursor := st.index.Cursor(0, index.Segments)
	defer cursor.Close()
	for ; !cursor.Done(); recs = recs[:0] {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		cursor.Step(index.WalkChunk, copyRecords)
		st.index.NoteWork(int64(len(recs)))
		for i := range recs {
			if err := fn(recs[i].Key.Text, recs[i].Stored, recs[i].Value); err != nil {
				return err
			}
		}
	}
	return nil
}

func (st *Memory) write(s *index.Segment, e *index.Entry, rec *Content, done func(error)) {
	if err := st.Put(s, e, rec.Key, rec.Value); done != nil {
		done(err)
	}
}

func (st *Memory) RestoreAll(ctx context.Context, _ *Job, recs []Content) (n int64, failed error) {
	done := func(err error) {
		if err == nil {
			n++
		} else if !errors.Is(err, kvadapter.ErrTooLarge) {
			failed = err
		}
	}
	for i := 0; i < len(recs) && failed == nil; i++ {
		failed = context.Cause(ctx)
		if failed == nil && !st.hasRecord(recs[i].Key.Hash) {
			st.restore(&recs[i], done)
		}
	}
	return n, failed
}

func (st *Memory) Reload(ctx context.Context, recs []Content) (int64, error) {
	return st.RestoreAll(ctx, NoRetries(), recs)
}

func (*Memory) presence(e *index.Entry) presence {
	if e.Record == 0 {
		return absent
	}
	return present
}

func (st *Memory) missingAmong(_ context.Context, recs []Content) ([]Content, error) {
	return slices.DeleteFunc(slices.Clone(recs), func(rec Content) bool { return st.hasRecord(rec.Key.Hash) }), nil
}

func (*Memory) vote(e *index.Entry) (Vote, bool) {
	if e.Record == 0 {
		return VoteMissing, false
	}
	return VoteHas, false
}

// These have no work to do, as nothing is outside this process.

func (*Memory) Forgets() bool                                         { return false }
func (*Memory) Delete(attune.Key, attune.Version)                     {}
func (*Memory) Discard(*index.Segment, *index.Entry)                  {}
func (*Memory) Superseded(attune.KeyHash, attune.Version) bool        { return false }
func (*Memory) Installed(int64)                                       {}
func (*Memory) ResizeHot(int64)                                       {}
func (*Memory) Capacity() int64                                       { return 0 }
func (*Memory) SetShare(float64)                                      {}
func (*Memory) ExternalKeys(context.Context, func([]byte) bool) error { return nil }
func (*Memory) needsListing(*index.Entry) bool                        { return false }
func (*Memory) found(*index.Entry, attune.Key)                        {}
func (*Memory) outlook() Outlook                                      { return Outlook{} }
