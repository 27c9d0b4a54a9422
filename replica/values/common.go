package values

import (
	"context"
	"iter"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/writebehind"
)

// implementation is what the shared code of this package asks of each Store. A caller that passes an entry holds its lock.
type implementation interface {
	Store
	// needsRecord reports whether the backend should have a record of e.
	needsRecord(e *index.Entry) bool
	// presence is what the entry tells of such a record.
	presence(e *index.Entry) presence
	// needsListing reports whether there may be a record of e whose key only a listing of the backend finds.
	needsListing(e *index.Entry) bool
	// found notes that the backend or its queue has the record of e, which was in the index before.
	found(e *index.Entry, key attune.Key)
	// write stores or queues a value that e names, and calls done, unless that is nil, with the outcome.
	write(s *index.Segment, e *index.Entry, rec *Content, done func(error))
	// probe returns nil for each value that the backend has, and otherwise [kvadapter.ErrNotFound] or its error.
	probe(ctx context.Context, recs []Content) []error
	// missingAmong returns those of recs that are missing. After an error, more may be. It may overwrite recs.
	missingAmong(ctx context.Context, recs []Content) ([]Content, error)
	// vote returns the vote on a value that is neither queued nor cached, or asks for a probe.
	vote(e *index.Entry) (v Vote, probe bool)
	// onlyEvicts reports whether eviction by the backend is the only reason why records are missing.
	onlyEvicts(ctx context.Context) bool
	// outlook returns the part of the Outlook that depends on the backend.
	outlook() Outlook
	// conclude implements [Missing.Conclude].
	conclude(began Outlook, failed error) error
}

// common is the state that all stores have, with the methods that most of them share.
type common struct {
	self    implementation
	index   *index.Index
	room    *room.Account
	backend kvadapter.Backend
	queue   *writebehind.Queue
	log     *zap.Logger
	hot     atomic.Pointer[Hot] // nil if there is no hot cache

	// records is the memory that the handles of entries refer to, or nil. A Record below firstHandle is a state.
	records     kvadapter.Records
	firstHandle kvadapter.Handle
	hasValues   bool // records has the values, and not only the keys
	missing     Missing
	compacted   atomic.Int64 // how many bytes changes may still free before they compact again
}

func (st *common) init(self implementation, o Options, kind room.Kind) {
	st.self, st.index, st.room, st.backend, st.log = self, o.Index, o.Room, o.Backend, o.Log
	st.firstHandle = kvadapter.FirstHandle
	st.missing.init(st)
	o.Room.Attach(self, kind)
}

func (st *common) Queue() *writebehind.Queue { return st.queue }
func (st *common) Hot() *Hot                 { return st.hot.Load() }
func (st *common) Missing() *Missing         { return &st.missing }

func (st *common) Takes(key attune.Key, _ int) error { return st.queue.Rejects(key) }

func (st *common) needsRecord(e *index.Entry) bool {
	return !e.Bare() && e.Version() > st.index.Floor()
}

// Only a disk has work to do for these.

func (*common) MarkMissing(*index.Entry)                                          {}
func (*common) Marked(int) iter.Seq[[]attune.KeyHash]                             { return func(func([]attune.KeyHash) bool) {} }
func (*common) HoldBytes() bool                                                   { return false }
func (*common) Sync(context.Context) error                                        { return nil }
func (*common) Persist(context.Context) error                                     { return nil }
func (*common) Reclaim(context.Context, *zap.Logger, func(context.Context) error) {}

// Only cache servers have work to do for these.

func (*common) Maintain(context.Context)               {}
func (*common) Check(context.Context, time.Duration)   {}
func (*common) BeginReplay()                           {}
func (*common) EndReplay()                             {}
func (*common) Replaying() bool                        { return false }
func (*common) CaughtUp()                              {}
func (*common) Renew(*index.Entry, attune.Key)         {}
func (*common) Forgotten(*index.Entry) bool            { return false }
func (*common) KeyFootprint(int) int64                 { return 0 }
func (*common) KeyMemory() int64                       { return 0 }
func (*common) Shared() bool                           { return false }
func (*common) onlyEvicts(context.Context) bool        { return false }
func (*common) conclude(_ Outlook, failed error) error { return failed }

// eachQueued calls fn, with no lock held, for the keys with bytes in the write-behind queue, and on request for those
// with deletions. If fn returns false, eachQueued stops and returns false.
func (st *common) eachQueued(deletions bool, fn func(text []byte) bool) bool {
	for i := range index.Segments {
		var texts [][]byte
		st.queue.Each(uint8(i), func(e *writebehind.Entry) {
			if (deletions || !e.Delete) && e.Key.Text != nil {
				texts = append(texts, e.Key.Text) // it is never modified
			}
		})
		for _, text := range texts {
			if !fn(text) {
				return false
			}
		}
	}
	return true
}

func (st *common) Keys(ctx context.Context, fn func(text []byte) bool) error {
	if !st.eachQueued(false, fn) { // the scan finds the records that leave the queue meanwhile
		return nil
	}
	return st.self.Scan(ctx, func(text []byte, _ attune.Item) bool { return fn(text) })
}

func (st *common) KeysOf(ctx context.Context, hashes []attune.KeyHash, fn func(text []byte) bool) error {
	if len(hashes) == 0 {
		return st.self.Keys(ctx, fn)
	}
	var text []byte
	for _, h := range hashes {
		s := st.index.Segment(h)
		s.Lock()
		text = text[:0]
		unlisted := false
		if e := st.index.Lookup(s, h); e != nil && st.self.needsRecord(e) {
			text = append(text, st.Key(e)...)
			unlisted = st.self.needsListing(e)
		}
		s.Unlock()
		if unlisted {
			return st.self.Keys(ctx, fn)
		}
		if len(text) > 0 && !fn(text) {
			break
		}
	}
	return nil
}

// notNil returns v, or an empty slice if v is nil, as a nil Value means that the bytes were not found.
func notNil(v []byte) []byte {
	if v == nil {
		return []byte{}
	}
	return v
}

func (st *common) Load(h attune.KeyHash) (text []byte, rec kvadapter.Record) {
	if loader, ok := st.backend.(kvadapter.Loader); ok {
		text, rec, _ = loader.Load(h, nil)
	}
	return text, rec
}
