package replica

import (
	"context"
	"errors"
	"sync"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/spill"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/writebehind"
)

// Bytes for a backend outside this process go through its queue. Apply puts them there under the
// lock of the segment, so that readers find them as soon as the index names them.

// Queue returns the write-behind queue of the backend. It stays empty if the backend is in this process.
func (r *Replica) Queue() *writebehind.Queue { return r.queue }

// Spill returns the temporary file of the controller.
func (r *Replica) Spill() *spill.File { return &r.budget.Spill }

// Immediate reports whether the backend is in this process: then AwaitStored never
// waits, and Get never fails because a server is unavailable.
func (r *Replica) Immediate() bool { return r.memory != nil }

// Durable reports whether the bytes outlive this process.
func (r *Replica) Durable() bool { return r.syncer != nil }

// Forgets reports whether the backend may lose bytes in normal operation: it is an external cache.
// In other backends missing bytes are damaged, or still in transit.
func (r *Replica) Forgets() bool { return r.memory == nil && !r.Durable() }

// Sync returns once the bytes that the backend has at the time of the call would survive a loss of power. It
// requires a Durable replica. Errors: the backend's, the cause of ctx.
func (r *Replica) Sync(ctx context.Context) error { return r.syncer.Sync(ctx) }

// Managed reports whether the backend is on cache servers: see [kvadapter.Managed].
func (r *Replica) Managed() bool { return r.servers != nil }

// manageServers is the part of Open for cache servers.
func (r *Replica) manageServers(log *zap.Logger) {
	keys, _ := kvadapter.Open("embedded") // it cannot fail, and has nothing to close
	r.records = keys.(kvadapter.Memory).Attach(&r.handles)
	r.bound.exceeded = make(chan struct{}, 1)
	r.bound.needsRoom, r.bound.overflowed = make(chan struct{}, 1), make(chan struct{}, 1)
	r.bound.of.measured(r.servers.Measured())
	r.SetShare(1)
	r.auditor.init(r, log)
	r.gaps.wakeup = make(chan struct{}, 1)
}

// Maintain looks after cache servers until ctx ends: it follows their size, finds lost records, deletes orphaned ones,
// and renews extended TTLs. For any other backend it returns at once.
func (r *Replica) Maintain(ctx context.Context) {
	if r.servers == nil {
		return
	}
	defer r.bound.of.join(r)()
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { r.auditor.watch(ctx) })
	running.Go(func() { r.auditor.run(ctx) })
	running.Go(func() { r.cleaner.runExpirer(ctx) })
	running.Go(func() { r.fitKeys(ctx) })
	if servers, ok := r.servers.(kvadapter.Inheritor); ok {
		running.Go(func() { r.sweepInherited(ctx, servers) })
	}
	r.renewer.run(ctx)
}

// CaughtUp notes that the index is as new as that of a peer. Cache servers are then swept if they may have records of
// items that were removed while this replica was away, as these take the room of the values that it is about to fetch.
func (r *Replica) CaughtUp() {
	if r.servers != nil && r.Len() > 0 && r.cleaner.missed.Swap(false) {
		r.cleaner.sweepNow()
	}
}

// Reclaim deletes orphaned records from a durable backend until ctx ends: those of expired or
// evicted items, and those left by a crash or another generation. persisted returns once the current
// index would survive a crash: until then, the bytes may be needed again.
func (r *Replica) Reclaim(ctx context.Context, log *zap.Logger, persisted func(context.Context) error) {
	r.cleaner.runDurable(ctx, log, persisted)
}

// SweepStore is one pass of Reclaim over the whole backend.
func (r *Replica) SweepStore(ctx context.Context, persisted func(context.Context) error) error {
	_, err := r.cleaner.sweep(ctx, anyStamp, persisted)
	return err
}

// superseded reports whether a write newer than c is queued for its key, which has no entry. If so, the item was
// deleted or evicted after c was stamped.
func (r *Replica) superseded(c *attune.Change) bool {
	return r.memory == nil && c.Item.Version <= r.queue.Version(c.Key.Hash)
}

// put queues a change's bytes, or its deletion.
func (r *Replica) put(c *attune.Change) {
	e := writebehind.Entry{Key: c.Key, Version: c.Item.Version, Record: kvadapter.Record{Stamp: r.Index.Stamp(c.Item.Stored), Value: c.Item.Value}, Delete: c.Item.Deleted}
	if e.Delete {
		e.Record.Stamp.Version = c.Item.Version
	}
	if r.held.Load() {
		r.queue.Hold(e)
	} else {
		r.queue.Put(e, nil)
	}
}

// HoldBytes makes the bytes of later changes wait in the queue until [writebehind.Queue.Release] releases them.
// Release must then be called for every change for which [Replica.Enqueues] is true.
func (r *Replica) HoldBytes() { r.held.Store(true) }

// AwaitStored returns once the backend has the bytes of an applied change, or newer ones of its key, or has deleted
// the key. It returns at once if the change moves no bytes or the backend is in this process. Errors: the
// backend's, or the cause of ctx; the backend may then have the bytes or not. Unless the caller evicts exactly that
// version, the bytes are sent again. After a failed deletion there is nothing to do: the index has no entry, and no
// stamp will match.
func (r *Replica) AwaitStored(ctx context.Context, c *attune.Change) error {
	if !r.Enqueues(c) {
		return nil
	}
	return r.queue.Wait(ctx, c.Key.Hash, c.Item.Version)
}

// Enqueues reports whether applying c queues a write for an external backend.
func (r *Replica) Enqueues(c *attune.Change) bool { return r.memory == nil && r.goesToBackend(c) }

// goesToBackend reports whether c is sent to an external backend. An eviction is not: the cleaner
// deletes its record.
func (r *Replica) goesToBackend(c *attune.Change) bool {
	switch {
	case c.Key.Text == nil:
		return false
	case c.Item.Deleted:
		return !index.Evicts(c)
	default:
		return r.carries(&c.Item)
	}
}

// carries reports whether the item of a Change includes its value.
func (r *Replica) carries(it *attune.Item) bool {
	if !r.Index.KeepsTombstones() {
		return it.Stored == it.Version
	}
	// A peer may have the entry without the bytes; and it may send the bytes along with a touch.
	return it.Value != nil || (it.Size == 0 && it.Stored == it.Version)
}

// needs reports whether the index names a record that the backend rejected.
func (r *Replica) needs(key attune.Key, stamp kvadapter.Stamp, size int) bool {
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	return r.Index.Names(s, key, stamp.Version, size)
}

// sending prepares writes that are about to be sent: it sets how long their records are needed and which records they
// may replace, and lets an open Save copy those.
func (r *Replica) sending(ctx context.Context, writes []kvadapter.Write) {
	if r.servers != nil && !writes[len(writes)-1].Delete { // deletions come first in a batch, and need no room
		r.awaitInheritedRoom(ctx)
		r.watchFixedPages(ctx)
	}
	shared := r.cleaner.shared()
	for i := range writes {
		w := &writes[i]
		s := r.Index.Segment(w.Key.Hash)
		s.Lock()
		e, _ := s.Find(w.Key.Hash)
		removed := e == nil || e.Bare()
		if removed && r.servers != nil && !w.Delete {
			// The item was evicted while it waited, and its room belongs to another.
			*w = kvadapter.Write{Key: w.Key, Record: kvadapter.Record{Stamp: w.Record.Stamp}, Delete: true}
		}
		w.Keep = r.renewer.keepOf(s, w)
		if shared {
			w.UpTo = replaceable(s, e, w.Record.Stamp.Version)
		}
		s.Unlock()
	}
	if sv := r.save.Load(); sv != nil {
		sv.beforeWrites(ctx, writes)
	}
}

// replaceable returns the newest version that a write with a stamp may replace on shared servers. A newer record is that
// of a peer whose change has not arrived here. e is the entry of the key, or nil.
func replaceable(s *index.Segment, e *index.Entry, stamp attune.Version) attune.Version {
	if e != nil && !e.Bare() && s.StoredOf(e) == stamp {
		return e.Version() // a touch of these bytes may have won over a concurrent write of newer ones
	}
	return stamp
}

// sent records the outcome of a write. The newest stored value updates the hot cache.
func (r *Replica) sent(w *kvadapter.Write, last bool, err error) {
	switch {
	case errors.Is(err, kvadapter.ErrFull):
		r.cleaner.backendFull()
		r.auditor.refused.Store(true)
		r.auditor.dropped.Store(true)
	case err != nil && w.Delete:
		r.cleaner.count()
	case err != nil:
		r.auditor.dropped.Store(true)
	case !last:
	case w.Delete:
		r.hot.Load().drop(w.Key.Hash)
	default:
		r.hot.Load().replace(w.Key.Hash, w.Record)
		r.cleaner.stored(w)
	}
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
