package values

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
	"github.com/attunekv/attune/replica/writebehind"
)

// recordExpected is the Record of an item on disk that has arrived without its value. All others have 0.
const recordExpected kvadapter.Handle = 1

// disk is the Store over a backend that finds a record by the hash of its key, so that the index needs no texts.
type disk struct {
	external
	syncer  kvadapter.Syncer  // nil if the backend promises no durability
	bounded kvadapter.Bounded // nil if its size is not bounded
}

func openDisk(o Options) *disk {
	st := &disk{bounded: kvadapter.BoundOf(o.Backend)}
	st.syncer, _ = o.Backend.(kvadapter.Syncer)
	st.init(st, o, room.Disk)
	st.open(o, writebehind.Options{Sending: o.BeforeWrites, Sent: st.sent})
	return st
}

func (st *disk) Put(s *index.Segment, e *index.Entry, key attune.Key, value []byte) error {
	st.found(e, key)
	st.put(s, e, key, value, false)
	return nil
}

func (st *disk) Expect(e *index.Entry, key attune.Key) {
	e.Record = recordExpected
	st.missing.addNamed(key)
}

func (*disk) MarkMissing(e *index.Entry) {
	if !e.Bare() {
		e.Record = recordExpected
	}
}

func (st *disk) Marked(batch int) iter.Seq[[]attune.KeyHash] {
	return func(yield func([]attune.KeyHash) bool) {
		var hashes []attune.KeyHash
		collect := func(_ *index.Segment, e *index.Entry, _ uint32) {
			if st.missing.presence(e) == absent {
				hashes = append(hashes, e.Hash())
			}
		}
		for p := new(index.Pass); p.Continue(); hashes = hashes[:0] {
			st.index.Walk(p, index.WalkChunk, collect)
			for some := range slices.Chunk(hashes, batch) {
				if !yield(some) {
					return
				}
			}
		}
	}
}

func (st *disk) Forgets() bool { return st.syncer == nil }

func (st *disk) HoldBytes() bool {
	st.held.Store(st.syncer != nil)
	return st.held.Load()
}

// Unsaved lists nothing, as the engine persists the store before it relies on a state.
func (*disk) Unsaved(context.Context, ValueFunc) error { return nil }

func (st *disk) Sync(ctx context.Context) error {
	if st.syncer == nil {
		return nil
	}
	return st.syncer.Sync(ctx)
}

func (st *disk) Persist(ctx context.Context) error {
	if err := st.queue.Drain(ctx); err != nil {
		return err
	}
	return st.Sync(ctx)
}

func (st *disk) Reclaim(ctx context.Context, log *zap.Logger, persisted func(context.Context) error) {
	if st.syncer != nil {
		st.cleaner.runDurable(ctx, log, persisted)
	}
}

// diskCost is the [kvadapter.Cost] of a Bounded backend.
func diskCost(key, value int) int64 { return kvadapter.DiskOverhead + int64(key) + int64(value) }

func (*disk) Used() int64 { return 0 }

func (st *disk) Capacity() int64 {
	if st.bounded == nil {
		return 0
	}
	return cmp.Or(st.room.Bound(), st.bounded.Capacity())
}

func (st *disk) SetShare(share float64) {
	if st.bounded != nil {
		st.bounded.SetShare(share)
	}
}

func (st *disk) Fits(n int) bool { return st.bounded == nil || diskCost(0, n) <= st.Capacity() }

// list calls fn for all records of the backend.
func (st *disk) list(ctx context.Context, fn func(text []byte, stamp kvadapter.Stamp, size int) bool) error {
	if scanner, ok := st.backend.(kvadapter.Scanner); ok {
		return scanner.Scan(ctx, fn)
	}
	return ErrNoScan
}

func (st *disk) Scan(ctx context.Context, fn func(text []byte, it attune.Item) bool) error {
	return st.list(ctx, func(text []byte, stamp kvadapter.Stamp, _ int) bool {
		it := st.itemOf(text)
		return it.Version == 0 || stamp != st.index.Stamp(it.Stored) || fn(text, it)
	})
}

func (st *disk) ExternalKeys(ctx context.Context, fn func(text []byte) bool) error {
	if lister, ok := st.backend.(kvadapter.Lister); ok { // it reads no records
		return lister.Keys(ctx, fn)
	}
	return st.list(ctx, func(text []byte, _ kvadapter.Stamp, _ int) bool { return fn(text) })
}

func (st *disk) Walk(ctx context.Context, fn func(e *index.Entry, text []byte)) error {
	return st.Scan(ctx, func(text []byte, _ attune.Item) bool {
		key := attune.Key{Text: text, Hash: st.Hash(text)}
		s := st.index.Segment(key.Hash)
		s.Lock()
		defer s.Unlock()
		if e := st.index.Visible(s, &key); e != nil {
			fn(e, text)
		}
		return true
	})
}

func (*disk) presence(e *index.Entry) presence {
	if e.Record == recordExpected {
		return absent
	}
	return present
}

func (*disk) found(e *index.Entry, _ attune.Key) { e.Record = 0 }
func (*disk) needsListing(*index.Entry) bool     { return true }
func (st *disk) vote(*index.Entry) (Vote, bool)  { return VoteUnknown, st.syncer != nil }

func (st *disk) missingAmong(ctx context.Context, recs []Content) (missing []Content, err error) {
	for i, err := range st.probe(ctx, recs) {
		switch {
		case err == nil:
			st.withEntry(&recs[i], func(_ *index.Segment, e *index.Entry, _ uint32) { st.found(e, recs[i].Key) })
		case errors.Is(err, kvadapter.ErrNotFound):
			missing = append(missing, recs[i])
		default:
			return missing, err
		}
	}
	return missing, nil
}

func (st *disk) outlook() Outlook {
	o := Outlook{Partial: true}
	if repairer, ok := st.backend.(kvadapter.SelfRepairer); ok {
		o.Damages = repairer.Damages()
	}
	return o
}
