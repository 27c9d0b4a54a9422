package replica

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// An orphaned record counts if the backend keeps it longer than orphanMinTTL. A search needs
	// minOrphans of them, and 1/orphanShare of all items.
	orphanMinTTL = uint64(10 * time.Minute / time.Millisecond)
	minOrphans   = 10_000
	orphanShare  = 8
	// orphanMinAge is the minimum age for deleting a record unknown to the index: another controller
	// with the same servers may know it already.
	orphanMinAge = uint64(time.Minute / time.Millisecond)
	// minCleanupPause is how long after one search the next begins, at least and, if they find
	// nothing, at most; and cleanupShare times as long as it took. A flush does not wait.
	minCleanupPause = 10 * time.Second
	maxCleanupPause = 10 * time.Minute
	cleanupShare    = 10
)

// cleanup deletes orphaned records that a backend would keep for long or for ever: flushed and
// evicted ones, failed deletions, and those of an earlier run. Finding them requires listing all
// keys, so it needs a trigger: a flush, a full backend, or many orphans.
type cleanup struct {
	orphaned chan struct{} // capacity 1: triggers a search
	flushed  chan struct{} // the same, which does not wait
	orphans  atomic.Int64  // records left behind since the last search
	full     atomic.Bool   // the backend had no room since then
	purged   atomic.Uint64 // the newest rule that was removed: no older record is unknown to the index
}

func (t *cleanup) init() {
	t.orphaned, t.flushed = make(chan struct{}, 1), make(chan struct{}, 1)
}

// orphanExpiry is the time until which the backend keeps the bytes of e unless they are deleted; 0 if
// that does not matter, as they are found anyway.
func (r *Replica) orphanExpiry(e *entry) uint64 {
	if r.keeping.keeper == nil || e.version <= r.Floor() {
		return 0
	}
	return e.keptUntil()
}

// countOrphan counts an orphaned record that the backend keeps until that time.
func (r *Replica) countOrphan(until uint64) {
	t := &r.keeping.cleanup
	if until == 0 || until != forever && until < r.reached()+orphanMinTTL {
		return
	}
	if t.orphans.Add(1) >= max(minOrphans, r.items.Load()/orphanShare) {
		wake(t.orphaned)
	}
}

// purged notes that a rule was removed. Its items were evicted, which left their records behind.
func (r *Replica) purged(rule attune.Version) {
	raise(&r.keeping.purged, uint64(rule))
	wake(r.keeping.orphaned)
}

// cleanupLoop calls deleteOrphans whenever there is a reason, until ctx ends.
func (r *Replica) cleanupLoop(ctx context.Context) {
	t := &r.keeping.cleanup
	var next time.Time
	for rest := minCleanupPause; ; {
		littered, rested := t.orphaned, (<-chan time.Time)(nil)
		if wait := time.Until(next); wait > 0 {
			littered, rested = nil, time.After(wait)
		}
		select {
		case <-t.flushed:
		case <-littered:
		case <-rested:
			continue
		case <-ctx.Done():
			return
		}
		began := time.Now()
		n, err := r.deleteOrphans(ctx)
		switch {
		case errors.Is(err, ErrSaving):
			wake(t.flushed)
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
			continue
		case n > 0:
			rest = minCleanupPause
		default:
			rest = min(2*rest, maxCleanupPause)
		}
		next = time.Now().Add(max(rest, cleanupShare*time.Since(began)))
	}
}

// deleteOrphans deletes the records from a [kvadapter.Keeper] that the index does not name; n is their
// number. Foreign items stay, and so do records of another cluster's generation, unless the backend
// is full of them and none is new: then they are of an earlier run. Errors: the backend's, the
// cause of ctx; [ErrSaving], as a Save may need them.
func (r *Replica) deleteOrphans(ctx context.Context) (n int64, err error) {
	t := &r.keeping.cleanup
	t.orphans.Store(0)
	full, old, shared := t.full.Swap(false), false, false
	began, young := since(r.began), r.reached()-min(r.reached(), orphanMinAge)
	n, err = r.discardRecords(ctx, func(stamp kvadapter.Stamp) bool {
		at := uint64(stamp.Version) >> timeShift
		if stamp.Gen != r.gen {
			old, shared = true, shared || at > began
			return false
		}
		return stamp.Version <= max(r.Floor(), attune.Version(t.purged.Load())) || at < young
	})
	if err != nil || n > 0 || !full || !old || shared {
		return n, err
	}
	return r.discardRecords(ctx, func(stamp kvadapter.Stamp) bool {
		return stamp.Gen != r.gen && uint64(stamp.Version)>>timeShift < began
	})
}

// discardRecords deletes those records that the index does not name and isOrphan selects.
func (r *Replica) discardRecords(ctx context.Context, isOrphan func(kvadapter.Stamp) bool) (n int64, err error) {
	var batch []attune.Key
	var failed error
	flush := func() {
		deleted, err := r.deleteUnnamed(ctx, batch)
		n, failed, batch = n+deleted, cmp.Or(err, failed), batch[:0]
	}
	err = r.keeping.keeper.Sift(ctx, func(text []byte) bool {
		h := r.Hash(text)
		s := r.segment(h)
		s.mu.Lock()
		defer s.mu.Unlock()
		return r.unnamed(s, h)
	}, func(text []byte, stamp kvadapter.Stamp, _ int) bool {
		if r.save.Load() != nil {
			failed = ErrSaving
			return false
		}
		if !isOrphan(stamp) {
			return true
		}
		batch = append(batch, attune.Key{Text: bytes.Clone(text), Hash: r.Hash(text)})
		if len(batch) == renewBatch {
			flush()
			select {
			case <-time.After(reclaimPause):
			case <-ctx.Done():
			}
		}
		return failed == nil
	})
	flush()
	return n, errors.Join(err, failed)
}
