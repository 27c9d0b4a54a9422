package replica

import (
	"cmp"
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/writebehind"
)

// Bytes for a backend outside this process go through its queue. Apply puts them there under the
// lock of the segment, so that readers find them as soon as the index names them.

// superseded reports whether something newer than c is queued for its key, which has no entry: it was
// deleted or evicted after c was stamped.
func (r *Replica) superseded(c *attune.Change) bool {
	return r.memory == nil && c.Item.Version <= r.queue.Version(c.Key.Hash)
}

// put queues a change's bytes, or its deletion.
func (r *Replica) put(c *attune.Change) {
	e := writebehind.Entry{Key: c.Key, Version: c.Item.Version, Record: kvadapter.Record{Stamp: r.stamp(&c.Item), Value: c.Item.Value}, Delete: c.Item.Deleted}
	if r.held.Load() {
		r.queue.Hold(e)
	} else {
		r.queue.Put(e, nil)
	}
}

// HoldBytes has the bytes of changes wait until they are released by [writebehind.Queue.Release], which
// must be called for every change that [Replica.Enqueues].
func (r *Replica) HoldBytes() { r.held.Store(true) }

// AwaitStored returns once the backend has the bytes of an applied change, or newer ones of its key, or
// has deleted the key. It returns at once if the change moves no bytes or the backend is in this
// process. Errors: the backend's, or the cause of ctx; the bytes may be there or not. The caller
// then evicts exactly that version, or they are sent again. After a failed deletion there is
// nothing to do: the index has no entry, and no stamp will match.
func (r *Replica) AwaitStored(ctx context.Context, c *attune.Change) error {
	if !r.Enqueues(c) {
		return nil
	}
	return r.queue.Wait(ctx, c.Key.Hash, c.Item.Version)
}

// Enqueues reports whether applying c queues a write for an external backend.
func (r *Replica) Enqueues(c *attune.Change) bool { return r.memory == nil && r.goesToBackend(c) }

// goesToBackend reports whether c is sent to an external backend. An eviction is not: the backend
// evicts on its own.
func (r *Replica) goesToBackend(c *attune.Change) bool {
	switch {
	case c.Key.Text == nil:
		return false
	case c.Item.Deleted:
		return !evicts(c)
	default:
		return r.carries(&c.Item)
	}
}

// carries reports whether an item of a Change has bytes with it.
func (r *Replica) carries(it *attune.Item) bool {
	if !r.tombs {
		return it.Stored == it.Version
	}
	// A peer may have the entry without the bytes; and it may send the bytes along with a touch.
	return it.Value != nil || it.Size == 0 && it.Stored == it.Version
}

// needs reports whether the index names a record that the backend rejected.
func (r *Replica) needs(key attune.Key, stamp kvadapter.Stamp, size int) bool {
	s := r.segment(key.Hash)
	s.mu.Lock()
	defer s.mu.Unlock()
	return r.names(s, key, stamp.Version, size)
}

// sending prepares writes that are about to be sent: it sets how long their records are needed, and
// lets an open Save copy the records that they replace.
func (r *Replica) sending(ctx context.Context, writes []kvadapter.Write) {
	for i := range writes {
		w := &writes[i]
		s := r.segment(w.Key.Hash)
		s.mu.Lock()
		w.Keep = r.keepOf(s, w)
		s.mu.Unlock()
	}
	if sv := r.save.Load(); sv != nil {
		sv.beforeWrites(ctx, writes)
	}
}

// sent records the outcome of a write. The newest stored value updates the hot cache.
func (r *Replica) sent(w *kvadapter.Write, last bool, err error) {
	switch {
	case errors.Is(err, kvadapter.ErrFull):
		r.keeping.full.Store(true)
		wake(r.keeping.orphaned)
	case err != nil && w.Delete:
		r.countOrphan(forever)
	case err != nil || !last:
	case w.Delete:
		r.hot.Load().drop(w.Key.Hash)
	default:
		r.hot.Load().replace(w.Key.Hash, w.Record)
	}
}

// deleteUnnamed deletes the records of those keys that the index does not name, and returns their
// number. Concurrent writes are ordered after it. Errors: the backend's, the cause of ctx.
func (r *Replica) deleteUnnamed(ctx context.Context, keys []attune.Key) (n int64, failed error) {
	all := newOutcomes(len(keys))
	for _, key := range keys {
		s := r.segment(key.Hash)
		s.mu.Lock()
		if r.unnamed(s, key.Hash) {
			r.queue.Put(writebehind.Entry{Key: key, Version: 1, Delete: true}, all.next())
		}
		s.mu.Unlock()
	}
	err := all.wait(ctx, func(err error) {
		if failed = cmp.Or(failed, err); err == nil {
			n++
		}
	})
	return n, cmp.Or(err, failed)
}

// outcomes collects the results of writes in flight.
type outcomes struct {
	results chan error
	pending int
}

func newOutcomes(most int) *outcomes { return &outcomes{results: make(chan error, most)} }

// next returns the callback for the next write.
func (o *outcomes) next() func(error) {
	o.pending++
	return func(err error) { o.results <- err }
}

// wait calls fn with the outcome of each, in any order, until ctx ends.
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

// unnamed reports whether the index names no bytes for a key, and none are queued.
func (r *Replica) unnamed(s *segment, h attune.KeyHash) bool {
	e := r.lookup(s, h)
	return (e == nil || e.bare()) && r.queue.Version(h) == 0
}
