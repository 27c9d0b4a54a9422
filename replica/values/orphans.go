package values

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/resource/timeslice"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

const (
	// A sweep of cache servers begins once the orphans reach both minOrphans and 1/orphanShare of all items.
	minOrphans  = 1000
	orphanShare = 32
	// orphanMinAge is how far an applied log must be past the time of a version for that version to count as received.
	orphanMinAge = uint64(time.Minute / time.Millisecond)
	sharedDelay  = 3 * time.Second // see awaitUnshared
	// The pause between two sweeps is at least minCleanupPause, and doubles up to maxCleanupPause while sweeps find
	// nothing. It is also at least cleanupShare times the duration of the last sweep.
	minCleanupPause = 10 * time.Second
	maxCleanupPause = 10 * time.Minute
	cleanupShare    = 10

	// A sweep pauses for sweepPause after every sweepChunk records, to limit the load on the backend.
	sweepChunk = 1024
	sweepPause = 5 * time.Millisecond
	// reclaimQueue is how many keys may wait for their bytes to be deleted from a durable backend. Further keys are
	// found by a sweep, which begins no earlier than sweepAgain after the previous one.
	reclaimQueue = 1 << 20
	sweepAgain   = time.Minute
	// reclaimRetry is the pause after a failure. The next sweep finds the records that the failure left behind.
	reclaimRetry = 10 * time.Second
)

// cleaner deletes orphaned records, which the index does not name, from a backend outside this process.
//
// A durable backend would keep them for ever. It finds a record by its hash, so each record is deleted when its
// entry is removed, and a sweep finds those that were missed.
//
// In cache servers they would take the room of other records. There, too, a record is deleted with its entry. What
// remains are the records of failed deletions, of items whose keys the index lacks, and of an earlier run. Finding
// them requires listing all keys, so a sweep needs a trigger: a start, a full backend, or many orphans.
type cleaner struct {
	backend kvadapter.Backend
	index   *index.Index
	queue   *writebehind.Queue
	saving  func() bool // a Save is open
	missed  atomic.Bool // an earlier run or index may have left orphans, or dropped has overflowed

	// For a durable backend.
	dropped  *droppedKeys // nil for any other backend
	lastSize int64        // bytes of keys and values at the last call of shrink

	// For cache servers.
	turns    SweepTurns
	sharing  func() bool   // Options.Shared
	madeRoom func()        // called after a sweep that has deleted much
	orphaned chan struct{} // capacity 1: triggers a sweep
	urgent   chan struct{} // capacity 1: triggers a sweep without the pause
	filled   chan struct{} // capacity 1: the backend has run out of space
	orphans  atomic.Int64  // records left behind since the last sweep
	roomAt   atomic.Uint64 // until this time, orphans explain a lack of space
}

func (c *cleaner) init(o Options, q *writebehind.Queue) {
	c.backend, c.index, c.queue, c.saving = o.Backend, o.Index, q, o.Saving
	c.turns, c.sharing, c.madeRoom = o.SweepTurns, o.Shared, o.Room.Servers().Reset
	c.orphaned, c.urgent, c.filled = make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	c.missed.Store(true)
	if _, durable := o.Backend.(kvadapter.Syncer); durable {
		c.dropped = &droppedKeys{added: make(chan struct{}, 1)}
	}
}

// shared reports whether peers use the same cache servers.
func (c *cleaner) shared() bool { return c.sharing != nil && c.sharing() }

// orphan has a record deleted. The caller holds the lock of its segment. cold is as in [writebehind.Entry].
func (c *cleaner) orphan(key attune.Key, stamp kvadapter.Stamp, cold bool) {
	switch {
	case c.dropped != nil:
		if !c.dropped.add(key.Hash) {
			c.missed.Store(true)
		}
	case key.Text == nil || c.queue.FullOfDeletions():
		c.count()
	case c.queue.Version(key.Hash) == 0: // a queued record is not sent, or else stored deletes it
		deletion := deletionOf(key, stamp)
		deletion.Cold = cold
		c.queue.Put(deletion, nil)
	}
}

// deletionOf returns the deletion of an orphaned record. Any change of the key replaces it in the queue.
func deletionOf(key attune.Key, stamp kvadapter.Stamp) writebehind.Entry {
	return writebehind.Entry{Key: key, Version: 1, Record: kvadapter.Record{Stamp: stamp}, Delete: true}
}

// stored notes that the backend has stored a record. If the item was evicted while the record was on its way, it is an
// orphan now.
func (c *cleaner) stored(w *kvadapter.Write) {
	if c.dropped == nil && c.index.Cost() == nil { // neither a disk nor cache servers
		return
	}
	s := c.index.Segment(w.Key.Hash)
	s.Lock()
	defer s.Unlock()
	if c.unnamed(s, w.Key.Hash) {
		c.orphan(w.Key, w.Record.Stamp, false)
	}
}

// count counts an orphaned record that is left to a sweep of cache servers.
func (c *cleaner) count() {
	if c.orphans.Add(1) >= max(minOrphans, c.index.Items()/orphanShare) {
		sleep.Wake(c.orphaned)
	}
}

// sweepNow begins a sweep of cache servers without a pause.
func (c *cleaner) sweepNow() {
	c.roomAt.Store(forever)
	sleep.Wake(c.urgent)
}

// makesRoom reports whether the sweep of sweepNow is running, or has just ended.
func (c *cleaner) makesRoom() bool { return c.index.Now() < c.roomAt.Load() }

// backendFull notes that the backend has rejected or evicted a record for lack of space.
func (c *cleaner) backendFull() {
	sleep.Wake(c.filled)
	sleep.Wake(c.orphaned)
}

// runDurable implements [Store.Reclaim].
func (c *cleaner) runDurable(ctx context.Context, log *zap.Logger, persisted func(context.Context) error) {
	again := time.NewTimer(0)
	defer again.Stop()
	shrink := time.NewTicker(shrinkEvery)
	defer shrink.Stop()
	for {
		var err error
		select {
		case <-c.dropped.added:
			err = c.deleteDropped(ctx, persisted)
		case <-shrink.C:
			err = c.shrink(ctx, persisted)
		case <-again.C:
			if c.missed.Swap(false) {
				_, err = c.sweep(ctx, anyStamp, persisted)
			}
			again.Reset(sweepAgain)
		case <-ctx.Done():
			return
		}
		if err != nil && ctx.Err() == nil {
			log.Warn("cleanup of the backend failed; retrying", zap.Error(err))
			c.missed.Store(true)
			sleep.For(ctx, reclaimRetry)
		}
	}
}

func anyStamp(attune.KeyHash, kvadapter.Stamp) bool { return true }

// runExpirer calls sweepExpirer whenever there is a reason, until ctx ends.
func (c *cleaner) runExpirer(ctx context.Context) {
	var next time.Time
	for pause := minCleanupPause; ; {
		orphaned, paused := c.orphaned, (<-chan time.Time)(nil)
		if wait := time.Until(next); wait > 0 {
			orphaned, paused = nil, time.After(wait)
		}
		hasTurn := false
		select {
		case <-c.urgent:
			c.awaitUnshared(ctx)
		case <-orphaned:
			hasTurn = c.awaitTurn(ctx)
		case <-paused:
			continue
		case <-ctx.Done():
			return
		}
		began := time.Now()
		n, err := c.sweepExpirer(ctx)
		if hasTurn {
			c.turns.endAfter(cleanupShare * time.Since(began))
		}
		switch {
		case errors.Is(err, errSaving):
			sleep.Wake(c.urgent)
			sleep.For(ctx, time.Second)
			continue
		case n > 0:
			pause = minCleanupPause
		default:
			pause = min(2*pause, maxCleanupPause)
		}
		if n > c.index.Items()/orphanShare {
			c.madeRoom()
		}
		c.roomAt.CompareAndSwap(forever, c.index.Now()+uint64(2*pollEvery.Milliseconds()))
		next = time.Now().Add(max(pause, cleanupShare*time.Since(began)))
	}
}

// awaitUnshared waits briefly while the servers count as shared, as they do after a start until the peers have been
// asked. A sweep of shared servers spares the young orphans.
func (c *cleaner) awaitUnshared(ctx context.Context) {
	for began := time.Now(); c.shared() && time.Since(began) < sharedDelay && ctx.Err() == nil; {
		sleep.For(ctx, sharedDelay/100)
	}
}

// SweepTurns lets the replicas of a controller sweep one after the other, with the pause after each sweep. Each of them
// lists all keys of the same servers, and they all have many orphans at about the same time.
type SweepTurns chan struct{}

// NewSweepTurns returns turns of which none is taken.
func NewSweepTurns() SweepTurns { return make(SweepTurns, 1) }

func (t SweepTurns) endAfter(pause time.Duration) { time.AfterFunc(pause, func() { <-t }) }

// awaitTurn returns when a sweep may begin, and reports whether it has taken the turn. An urgent sweep, or one of a full
// backend, needs none.
func (c *cleaner) awaitTurn(ctx context.Context) bool {
	if c.turns == nil {
		return false
	}
	select {
	case c.turns <- struct{}{}:
		return true
	case <-c.urgent:
	case <-c.filled:
	case <-ctx.Done():
	}
	return false
}

// sweepExpirer deletes the orphaned records of an Expirer; n is their number. Items of other programs and records of
// other generations stay. Errors: the backend's, the cause of ctx; errSaving.
func (c *cleaner) sweepExpirer(ctx context.Context) (n int64, err error) {
	if err := c.noSave(ctx); err != nil {
		return 0, err
	}
	c.orphans.Store(0)
	return c.sweep(ctx, func(h attune.KeyHash, stamp kvadapter.Stamp) bool {
		return stamp.Gen == c.index.Gen() && (!c.shared() || c.received(h, stamp.Version))
	}, c.noSave)
}

// received reports whether this replica has received version v of a key, or a change that supersedes it. If not, a peer
// may need the record, however old it is: this replica may be cut off.
func (c *cleaner) received(h attune.KeyHash, v attune.Version) bool {
	applied := index.TimeOf(v)+orphanMinAge < c.index.EngineTime()
	if applied || v <= max(c.index.Floor(), c.index.Collected()) {
		return true
	}
	s := c.index.Segment(h)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(h)
	return e != nil && v <= e.Version()
}

var errSaving = errors.New("an open snapshot may need the records")

func (c *cleaner) noSave(context.Context) error {
	if c.saving() {
		return errSaving
	}
	return nil
}

// sweep lists the backend, and deletes those records that the index does not name and isOrphan
// selects. Its results, and permit, are as for delete.
func (c *cleaner) sweep(ctx context.Context, isOrphan func(attune.KeyHash, kvadapter.Stamp) bool, permit func(context.Context) error) (n int64, err error) {
	var (
		batch  []stampedKey
		seen   int
		failed error
	)
	unnamed := func(text []byte) bool {
		timeslice.Yield()
		h := c.index.Hash(text)
		s := c.index.Segment(h)
		s.Lock()
		defer s.Unlock()
		return c.unnamed(s, h)
	}
	flush := func() {
		deleted, err := c.delete(ctx, batch, permit)
		n, failed, batch = n+deleted, cmp.Or(failed, err), batch[:0]
		if c.dropped != nil { // dropped keys cannot wait for the end of a long sweep
			failed = cmp.Or(failed, c.deleteDropped(ctx, permit))
		}
	}
	visit := func(text []byte, stamp kvadapter.Stamp, _ int) bool {
		if h := c.index.Hash(text); unnamed(text) && isOrphan(h, stamp) {
			batch = append(batch, stampedKey{attune.Key{Text: bytes.Clone(text), Hash: h}, stamp.Version})
		}
		seen++
		if seen%sweepChunk == 0 {
			flush()
			sleep.For(ctx, sweepPause)
		}
		return failed == nil
	}
	switch b := c.backend.(type) {
	case kvadapter.Expirer:
		err = b.Sift(ctx, unnamed, visit) // named records are not fetched
	case kvadapter.Scanner:
		err = b.Scan(ctx, visit)
	}
	flush()
	return n, errors.Join(err, failed)
}

// stampedKey is a key with the version in the stamp of its record, or with 0 if the record was not read.
type stampedKey struct {
	attune.Key
	stored attune.Version
}

// delete calls permit, deletes the records of those keys that the index does not name, and returns
// their number. Concurrent writes are ordered after it. Errors: permit's, the backend's, the cause of
// ctx.
func (c *cleaner) delete(ctx context.Context, keys []stampedKey, permit func(context.Context) error) (n int64, failed error) {
	if len(keys) == 0 {
		return 0, nil
	}
	if err := permit(ctx); err != nil {
		return 0, err
	}
	all := newOutcomes(len(keys))
	for _, key := range keys {
		s := c.index.Segment(key.Hash)
		s.Lock()
		if c.unnamed(s, key.Hash) {
			c.queue.Put(deletionOf(key.Key, c.index.Stamp(key.stored)), all.next())
		}
		s.Unlock()
	}
	err := all.wait(ctx, func(err error) {
		failed = cmp.Or(failed, err)
		if err == nil {
			n++
		}
	})
	return n, cmp.Or(err, failed)
}

// unnamed reports whether the index names no bytes for a key, and none are queued.
func (c *cleaner) unnamed(s *index.Segment, h attune.KeyHash) bool {
	e := c.index.Lookup(s, h)
	return (e == nil || e.Bare()) && c.queue.Version(h) == 0
}
