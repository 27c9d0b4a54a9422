package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// A sweep pauses for reclaimPause after every reclaimChunk records, to limit the load on the
	// backend.
	reclaimChunk = 1024
	reclaimPause = 5 * time.Millisecond
	// reclaimQueue is how many keys may wait for their bytes to be deleted. More are
	// found by a sweep, sweepAgain after the last at the earliest.
	reclaimQueue = 4096
	sweepAgain   = time.Minute
	// reclaimRetry is the pause after a failure. The next sweep finds the records that it left.
	reclaimRetry = 10 * time.Second
)

// durable is the state for a backend that survives restarts, a [kvadapter.Syncer]. Dropped bytes
// are lost for good if this controller is the only one, so its queue drops nothing; and orphaned
// records would stay for ever, so Reclaim deletes them.
type durable struct {
	store   kvadapter.Syncer // nil if the backend is none
	orphans chan attune.KeyHash
	missed  atomic.Bool // orphans may exist that are not queued
}

func (d *durable) init(b kvadapter.Backend) {
	if d.store, _ = b.(kvadapter.Syncer); d.store != nil {
		d.orphans = make(chan attune.KeyHash, reclaimQueue)
		d.missed.Store(true) // by an earlier run
	}
}

// Durable reports whether the bytes outlive this process.
func (r *Replica) Durable() bool { return r.durable.store != nil }

// Forgets reports whether the backend may lose bytes in normal operation: it is an external cache.
// In other backends missing bytes are damaged, or still in transit.
func (r *Replica) Forgets() bool { return r.memory == nil && !r.Durable() }

// Sync returns when the bytes that the backend has by now survive loss of power.
// It is for a Durable replica. Errors: the backend's, the cause of ctx.
func (r *Replica) Sync(ctx context.Context) error { return r.durable.store.Sync(ctx) }

// scheduleReclaim schedules the deletion of an orphaned record, if the backend would keep it for
// ever. until is when it expires in a [kvadapter.Keeper].
func (r *Replica) scheduleReclaim(h attune.KeyHash, until uint64) {
	r.countOrphan(until)
	if r.durable.store == nil {
		return
	}
	select {
	case r.durable.orphans <- h:
	default:
		r.durable.missed.Store(true)
	}
}

// Reclaim deletes orphaned records from a durable backend until ctx ends: those of expired or
// evicted items, and those left by a crash or another generation. persisted returns once the current
// index would survive a crash: until then, the bytes may be needed again.
func (r *Replica) Reclaim(ctx context.Context, log *zap.Logger, persisted func(context.Context) error) {
	d := &r.durable
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		var err error
		select {
		case h := <-d.orphans:
			keys := append(make([]attune.Key, 0, reclaimChunk), attune.Key{Hash: h})
			for len(d.orphans) > 0 && len(keys) < reclaimChunk {
				keys = append(keys, attune.Key{Hash: <-d.orphans})
			}
			err = r.reclaim(ctx, keys, persisted)
		case <-again.C:
			if d.missed.Swap(false) {
				err = r.SweepStore(ctx, persisted)
			}
			again.Reset(sweepAgain)
		case <-ctx.Done():
			return
		}
		if err != nil && ctx.Err() == nil {
			log.Warn("cleanup of the backend failed; retrying", zap.Error(err))
			d.missed.Store(true)
			select {
			case <-time.After(reclaimRetry):
			case <-ctx.Done():
			}
		}
	}
}

// SweepStore is one pass of Reclaim over the whole backend.
func (r *Replica) SweepStore(ctx context.Context, persisted func(context.Context) error) error {
	scanner, ok := r.backend.(kvadapter.Scanner)
	if !ok {
		return nil
	}
	var (
		keys   []attune.Key
		seen   int
		failed error
	)
	err := scanner.Scan(ctx, func(text []byte, _ kvadapter.Stamp, _ int) bool {
		h := r.Hash(text)
		s := r.segment(h)
		s.mu.Lock()
		if r.unnamed(s, h) {
			keys = append(keys, attune.Key{Hash: h})
		}
		s.mu.Unlock()
		if seen++; seen%reclaimChunk > 0 && len(keys) < reclaimChunk {
			return true
		}
		failed = r.reclaim(ctx, keys, persisted)
		keys = keys[:0]
		select {
		case <-time.After(reclaimPause):
		case <-ctx.Done():
		}
		return failed == nil
	})
	return errors.Join(err, failed, r.reclaim(ctx, keys, persisted))
}

// reclaim deletes the records of those keys that the index does not name.
func (r *Replica) reclaim(ctx context.Context, keys []attune.Key, persisted func(context.Context) error) error {
	if len(keys) == 0 {
		return nil
	}
	if err := persisted(ctx); err != nil {
		return err
	}
	_, err := r.deleteUnnamed(ctx, keys)
	return err
}
