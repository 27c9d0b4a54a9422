package values

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// These limit the values that are read from or written to an external backend in one round trip.
const (
	BatchLen   = 256
	BatchBytes = 1 << 20
)

// external is what the stores outside this process share. Their writes go through the queue, under the lock of the
// segment, so that readers find the bytes as soon as the index names them.
type external struct {
	common
	cleaner cleaner
	held    atomic.Bool // see HoldBytes
	replay  replay      // it never runs over a disk
}

// open creates the queue, with the store's hooks around each write.
func (st *external) open(o Options, hooks writebehind.Options) {
	hooks.Backend, hooks.Budget, hooks.Needs = o.Backend, o.Budget, st.needs
	st.queue = writebehind.New(hooks)
	st.cleaner.init(o, st.queue)
}

// put queues the value that e names. cold is as in [writebehind.Entry].
func (st *external) put(s *index.Segment, e *index.Entry, key attune.Key, value []byte, cold bool) {
	record := kvadapter.Record{Stamp: st.index.Stamp(s.StoredOf(e)), Value: value}
	st.enqueue(writebehind.Entry{Key: key, Version: e.Version(), Record: record, Cold: cold})
}

func (st *external) Delete(key attune.Key, v attune.Version) {
	st.enqueue(writebehind.Entry{Key: key, Version: v, Record: kvadapter.Record{Stamp: st.index.Stamp(v)}, Delete: true})
}

func (st *external) enqueue(e writebehind.Entry) {
	if st.replay.hold(e) {
		return
	}
	if st.held.Load() {
		st.queue.Hold(e)
	} else {
		st.queue.Put(e, nil)
	}
}

func (st *external) Discard(s *index.Segment, e *index.Entry) {
	st.cleaner.orphan(attune.Key{Text: st.Key(e), Hash: e.Hash()}, st.index.Stamp(s.StoredOf(e)), st.Hot().isCold(e))
}

func (st *external) Superseded(h attune.KeyHash, v attune.Version) bool {
	return v <= st.queue.Version(h)
}

func (st *external) Installed(int64) { st.cleaner.missed.Store(true) }

func (*external) Offer(*index.Segment, Content) error             { return nil }
func (*external) Copy(*index.Entry, *[]byte) (text, value []byte) { return nil, nil }
func (*external) Unused() int64                                   { return 0 }

func (st *external) ResizeHot(hotCache int64) {
	switch h := st.hot.Load(); {
	case h == nil || hotCache <= 0:
		st.hot.Store(newHot(hotCache))
	default:
		h.resize(hotCache)
	}
}

// needs reports whether the index names a record that the backend rejected.
func (st *external) needs(key attune.Key, stamp kvadapter.Stamp, size int) bool {
	s := st.index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	return st.index.Names(s, key, stamp.Version, size)
}

// sent records the outcome of a write. The newest stored value updates the hot cache.
func (st *external) sent(w *kvadapter.Write, o writebehind.Outcome) {
	hot := st.hot.Load()
	if o.Cold && !hot.HasCapacity() { // if it has the key after all, that value is outdated, and never served
		hot = nil
	}
	switch {
	case errors.Is(o.Err, kvadapter.ErrFull):
		st.cleaner.backendFull()
	case o.Err != nil && w.Kind.Deletes():
		st.cleaner.count()
	case o.Err != nil, !o.Last:
	case w.Kind.Deletes():
		hot.Drop(w.Key.Hash)
	default:
		hot.replace(w.Key.Hash, w.Record)
		st.cleaner.stored(w)
	}
}

func (st *external) write(_ *index.Segment, e *index.Entry, rec *Content, done func(error)) {
	record := kvadapter.Record{Stamp: st.index.Stamp(rec.Stored), Value: rec.Value}
	// Queue it under the entry's current version, or the bytes of a superseded version in between would count as newer.
	st.queue.Put(writebehind.Entry{
		Key: rec.Key, Version: e.Version(), Record: record, Replaces: rec.replaces, Spare: true, Cold: !e.Fetched(),
	}, done)
}

func (st *external) RestoreAll(ctx context.Context, job *Job, recs []Content) (n int64, err error) {
	timeslice.Yield()
	var missing []Content
	unprobed := job.Retry(ctx, func() (err error) {
		missing, err = st.self.missingAmong(ctx, slices.Clone(recs))
		return err
	})
	unstored := job.Retry(ctx, func() error {
		stored, err := st.restoreEach(ctx, missing)
		n = max(n, stored)
		return err
	})
	return n, cmp.Or(unprobed, unstored)
}

// restoreEach writes records, and returns how many were stored. One that the backend has no room for is no error.
func (st *external) restoreEach(ctx context.Context, recs []Content) (n int64, failed error) {
	all := newOutcomes(len(recs))
	for i := range recs {
		if !st.restore(&recs[i], all.next()) {
			all.pending--
		}
	}
	err := all.wait(ctx, func(err error) {
		switch {
		case err == nil:
			n++
		case !writebehind.LacksRoom(err):
			failed = cmp.Or(failed, err)
		}
	})
	return n, cmp.Or(err, failed)
}

func (st *external) Reload(_ context.Context, recs []Content) (n int64, _ error) {
	for _, rec := range recs {
		st.withEntry(&rec, func(s *index.Segment, e *index.Entry, i uint32) {
			st.learnKey(s, e, i, rec.Key)
			st.put(s, e, rec.Key, rec.Value, false)
			n++
		})
	}
	return n, nil
}

func (st *external) All(ctx context.Context, job *Job, read Reader, fn ValueFunc) error {
	return read(ctx, job, func(each func(text []byte) bool) error { return st.self.Keys(ctx, each) }, fn)
}

func (st *external) CanList() bool {
	_, ok := st.backend.(kvadapter.Scanner)
	return ok
}

// itemOf returns the item of a listed key, also if its prefix was flushed, or the zero Item.
func (st *external) itemOf(text []byte) attune.Item {
	h := st.Hash(text)
	s := st.index.Segment(h)
	s.Lock()
	defer s.Unlock()
	if e := st.index.Lookup(s, h); e != nil {
		return s.Item(e)
	}
	return attune.Item{}
}

// outcomes collects the results of writes in flight.
type outcomes struct {
	results chan error
	pending int
}

// newOutcomes returns a collector for up to most writes.
func newOutcomes(most int) *outcomes { return &outcomes{results: make(chan error, most)} }

// next returns the callback for the next write.
func (o *outcomes) next() func(error) {
	o.pending++
	return func(err error) { o.results <- err }
}

// wait calls fn with the outcome of each write, in any order, until ctx ends.
func (o *outcomes) wait(ctx context.Context, fn func(error)) error {
	for ; o.pending > 0; o.pending-- {
		select {
		case err := <-o.results:
			fn(err)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}
