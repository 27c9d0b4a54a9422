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
	// An orphaned record counts if the backend keeps it longer than litterSoon. A search needs
	// litterLeast of them, and 1/litterShare of all items.
	litterSoon  = uint64(10 * time.Minute / time.Millisecond)
	litterLeast = 10_000
	litterShare = 8
	// litterAge is the minimum age for deleting a record unknown to the index: another controller
	// with the same servers may know it already.
	litterAge = uint64(time.Minute / time.Millisecond)
	// tidyRest is how long after one search the next begins, at least and, if they find
	// nothing, at most; and tidyShare times as long as it took. A flush does not wait.
	tidyRest  = 10 * time.Second
	tidyMost  = 10 * time.Minute
	tidyShare = 10
)

// tidying deletes orphaned records that a backend would keep for long or for ever: flushed and
// evicted ones, failed deletions, and those of an earlier run. Finding them requires listing all
// keys, so it needs a trigger: a flush, a full backend, or many orphans.
type tidying struct {
	littered chan struct{} // capacity 1: triggers a search
	flushed  chan struct{} // the same, which does not wait
	litter   atomic.Int64  // records left behind since the last search
	full     atomic.Bool   // the backend had no room since then
	purged   atomic.Uint64 // the newest rule that was removed: no older record is unknown to the index
}

func (t *tidying) init() {
	t.littered, t.flushed = make(chan struct{}, 1), make(chan struct{}, 1)
}

// litterOf is the time until which the backend keeps the bytes of e unless they are deleted; 0 if
// that does not matter, as they are found anyway.
func (r *Replica) litterOf(e *entry) uint64 {
	if r.keeping.keeper == nil || e.version <= r.Floor() {
		return 0
	}
	return e.keptUntil()
}

// leave counts an orphaned record that the backend keeps until that time.
func (r *Replica) leave(until uint64) {
	t := &r.keeping.tidying
	if until == 0 || until != forever && until < r.reached()+litterSoon {
		return
	}
	if t.litter.Add(1) >= max(litterLeast, r.items.Load()/litterShare) {
		poke(t.littered)
	}
}

// purged notes that a rule was removed. Its items were evicted, which left their records behind.
func (r *Replica) purged(rule attune.Version) {
	raise(&r.keeping.purged, uint64(rule))
	poke(r.keeping.littered)
}

// tidy calls Tidy whenever there is a reason, until ctx ends.
func (r *Replica) tidy(ctx context.Context) {
	t := &r.keeping.tidying
	var next time.Time
	for rest := tidyRest; ; {
		littered, rested := t.littered, (<-chan time.Time)(nil)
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
		n, err := r.Tidy(ctx)
		switch {
		case errors.Is(err, ErrSaving):
			poke(t.flushed)
			select {
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
			continue
		case n > 0:
			rest = tidyRest
		default:
			rest = min(2*rest, tidyMost)
		}
		next = time.Now().Add(max(rest, tidyShare*time.Since(began)))
	}
}

// Tidy deletes the records from a [kvadapter.Keeper] that the index does not name; n is their
// number. Foreign items stay, and so do records of another cluster's generation, unless the backend
// is full of them and none is new: then they are of an earlier run. Errors: the backend's, the
// cause of ctx; [ErrSaving], as a Save may need them.
func (r *Replica) Tidy(ctx context.Context) (n int64, err error) {
	t := &r.keeping.tidying
	t.litter.Store(0)
	full, old, shared := t.full.Swap(false), false, false
	began, young := since(r.began), r.reached()-min(r.reached(), litterAge)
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

// discardRecords deletes those records that the index does not name and litter selects.
func (r *Replica) discardRecords(ctx context.Context, litter func(kvadapter.Stamp) bool) (n int64, err error) {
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
		if r.saving.Load() {
			failed = ErrSaving
			return false
		}
		if !litter(stamp) {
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
