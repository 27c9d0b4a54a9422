package replica

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

const (
	// reclaimChunk records are looked at, then there is a pause of reclaimPause, so
	// that a sweep of the store is no burden to it.
	reclaimChunk = 1024
	reclaimPause = 5 * time.Millisecond
	// reclaimQueue is how many keys may wait for their bytes to be deleted. More are
	// found by a sweep, sweepAgain after the last at the earliest.
	reclaimQueue = 4096
	sweepAgain   = time.Minute
)

// durable is what a replica does over a store whose bytes outlive this process: one
// that is a [kvadapter.Syncer]. Bytes that are given up there are lost for good if
// this controller is the only one, so its queue drops nothing; and what is left behind in it would
// stay for ever, so Reclaim deletes it.
type durable struct {
	store  kvadapter.Syncer // nil if the backend is none
	loose  chan attune.KeyHash
	missed atomic.Bool // loose was full
}

func (d *durable) init(b kvadapter.Backend) {
	if d.store, _ = b.(kvadapter.Syncer); d.store != nil {
		d.loose = make(chan attune.KeyHash, reclaimQueue)
		d.missed.Store(true) // from a life before
	}
}

// Durable reports whether the bytes outlive this process.
func (r *Replica) Durable() bool { return r.durable.store != nil }

// Forgets reports whether the backend may lose bytes though nothing is wrong with it: it
// is a cache outside this process. What another one lacks is damaged, or on its way here.
func (r *Replica) Forgets() bool { return r.memory == nil && !r.Durable() }

// Sync returns when the bytes that the backend has by now survive loss of power.
// It is for a Durable replica. Errors: the backend's, the cause of ctx.
func (r *Replica) Sync(ctx context.Context) error { return r.durable.store.Sync(ctx) }

// loosen has the bytes of a key deleted that nothing names any more, if the store
// would keep them for ever. until is when one that is a [kvadapter.Keeper] forgets them.
func (r *Replica) loosen(h attune.KeyHash, until uint64) {
	r.leave(until)
	if r.durable.store == nil {
		return
	}
	select {
	case r.durable.loose <- h:
	default:
		r.durable.missed.Store(true)
	}
}

// Reclaim deletes from a durable store what the index does not name: of items that
// expired or were evicted, and what a crash or another generation left behind. It
// goes on until ctx ends. settled returns when what the index says by then is what
// it will say after a crash, too: until then, the bytes may be needed again.
func (r *Replica) Reclaim(ctx context.Context, settled func(context.Context) error) error {
	d := &r.durable
	again := time.NewTimer(0)
	defer again.Stop()
	for {
		select {
		case h := <-d.loose:
			keys := append(make([]attune.Key, 0, reclaimChunk), attune.Key{Hash: h})
			for len(d.loose) > 0 && len(keys) < reclaimChunk {
				keys = append(keys, attune.Key{Hash: <-d.loose})
			}
			if err := r.reclaim(ctx, keys, settled); err != nil {
				return err
			}
		case <-again.C:
			if d.missed.Swap(false) {
				if err := r.SweepStore(ctx, settled); err != nil {
					return err
				}
			}
			again.Reset(sweepAgain)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// SweepStore is one look of Reclaim at all that the store has.
func (r *Replica) SweepStore(ctx context.Context, settled func(context.Context) error) error {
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
		failed = r.reclaim(ctx, keys, settled)
		keys = keys[:0]
		select {
		case <-time.After(reclaimPause):
		case <-ctx.Done():
		}
		return failed == nil
	})
	return errors.Join(err, failed, r.reclaim(ctx, keys, settled))
}

// reclaim deletes the records of those keys that the index does not name.
func (r *Replica) reclaim(ctx context.Context, keys []attune.Key, settled func(context.Context) error) error {
	if len(keys) == 0 {
		return nil
	}
	if err := settled(ctx); err != nil {
		return err
	}
	_, err := r.deleteUnnamed(ctx, keys)
	return err
}
