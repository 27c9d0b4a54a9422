package core

import (
	"context"
	"fmt"
	"io"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/disk"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/journal"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// With a data directory, a member is the same origin after a restart, with all of its data. So local changes are sent
// and acknowledged only once they are in the journal, and digests acknowledge the changes of other members only once
// those are in the journal. Changes that arrive during a journal write form the next batch.

const (
	// boundAhead is how far ahead of the clock the journal's bound on versions is set; it is
	// renewed when only BoundLeft remains.
	boundAhead = 4 * time.Second
	BoundLeft  = 2 * time.Second
)

// ErrBound means that the clock has passed the journal's bound. Call [Core.Renew] and retry.
var ErrBound = failure.Suspended

// Queue is the write-behind queue of the replica.
type Queue interface {
	// Release sends the bytes of a change to a durable backend.
	Release(attune.KeyHash, attune.Version)
	// DrainDurable waits until such a backend has stored the released bytes.
	DrainDurable(context.Context) error
}

// storage is the part of a member that deals with the data directory.
type storage struct {
	journal *journal.Journal // nil without a data-dir
	queue   Queue

	// Guarded by Core.mu.
	limit    int64 // upper bound of the clock: see journal.Journal.Bound
	outdated bool  // a peer has changes of this member that the journal lacks
}

// beyond reports whether v exceeds the journal's bound: after a crash, the same key
// could get an older version.
func (d *storage) beyond(v attune.Version) bool { return d.journal != nil && hlc.Millis(v) > d.limit }

// Load restores a new Core from its journal, which it uses from then on.
func (k *Core) Load(ctx context.Context, j *journal.Journal, queue Queue) error {
	k.disk = storage{journal: j, queue: queue}
	if err := k.state.Load(ctx, j); err != nil {
		return fmt.Errorf("data-dir: %w", err)
	}
	k.clock.Observe(hlc.VersionAt(j.Bound() + 1))
	k.log.Info("loaded the state from disk", zap.Int("items", k.replica.Len()), zap.Uint64("changes", k.state.Written()))
	err := k.Renew()
	if err == nil {
		k.state.HoldBytes() // only now, as values replayed from the journal go to the backend at once
	}
	return err
}

// Persist appends the pending records to the journal, if there is one. It is called by one goroutine,
// which exits the process on an error.
func (k *Core) Persist() error {
	d := &k.disk
	if d.journal == nil {
		return nil
	}
	k.lockWhole()
	if d.outdated {
		k.mu.Unlock()
		return d.journal.Outdated()
	}
	batch := k.state.Unsaved()
	k.mu.Unlock()
	if err := d.journal.Append(&batch.Records); err != nil {
		return err
	}
	// This must not wait for capacity: the queue may be full of the very values that are released here.
	for _, u := range batch.Unsent {
		d.queue.Release(u.Hash, u.Version)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.state.MarkSaved(batch)
	k.acks.complete()
	for _, p := range k.peers.Near {
		if p.DigestDue {
			p.DigestDue = false
			k.digestTo(p)
		}
	}
	return nil
}

// Renew extends the clock's bound, unless more than BoundLeft remains.
func (k *Core) Renew() error {
	k.mu.Lock()
	limit, now := k.disk.limit, k.clock.Latest()
	k.mu.Unlock()
	if limit-now > BoundLeft.Milliseconds() {
		return nil
	}
	limit = now + boundAhead.Milliseconds()
	if err := k.disk.journal.SetBound(limit); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.disk.limit = max(k.disk.limit, limit)
	return nil
}

// Checkpoint writes the state to disk. The state replaces the journal up to this point, once a durable backend has
// synced all values that the state refers to.
func (k *Core) Checkpoint(ctx context.Context) error {
	d := &k.disk
	k.lockWhole()
	snapshot, err := k.replica.Transfer.IndexSnapshot()
	if err != nil {
		k.mu.Unlock()
		return err
	}
	defer snapshot.Close()
	at := d.journal.Mark()
	head := k.state.Head()
	k.mu.Unlock()
	return d.journal.Checkpoint(at, func(w io.Writer) error {
		err := disk.WriteHead(w, head)
		if err == nil {
			err = snapshot.WriteState(ctx, w)
		}
		if err != nil {
			return err
		}
		// An item overwritten meanwhile was saved without its bytes: the newer write must be in
		// the journal before this state is valid.
		if err := k.Journaled(ctx); err != nil {
			return err
		}
		if err := d.queue.DrainDurable(ctx); err != nil {
			return err
		}
		// For a key written meanwhile, the backend may have newer bytes than this state names.
		if err := k.Journaled(ctx); err != nil {
			return err
		}
		return k.replica.Values.Sync(ctx)
	})
}

// Journaled waits until the ring's current updates are in the journal.
func (k *Core) Journaled(ctx context.Context) error {
	k.lockWhole()
	next := k.state.Ring.Next()
	k.mu.Unlock()
	for {
		k.mu.Lock()
		saved := k.state.Sendable()
		k.mu.Unlock()
		if saved >= next {
			return nil
		}
		k.state.Wake()
		if !sleep.For(ctx, time.Millisecond) {
			return context.Cause(ctx)
		}
	}
}
