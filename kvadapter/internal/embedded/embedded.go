package embedded

import (
	"context"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter/internal/base"
)

// Store is the backend in the memory of this process: see the package comment. A replica uses its
// arena directly.
type Store struct {
	arena atomic.Pointer[arena] // nil before Attach
}

// Attach implements Memory.
func (e *Store) Attach(index Index) Records {
	a := newArena(index, new(totals), 0, sharedLeaves)
	e.arena.Store(a)
	return a
}

// withHandle calls fn with the handle of a key, if the index has one.
func (e *Store) withHandle(ctx context.Context, key attune.Key, fn func(*arena, *Handle, base.Stamp) error) error {
	err := context.Cause(ctx)
	if a := e.arena.Load(); a != nil && err == nil {
		a.index.WithHandle(key.Hash, func(h *Handle, named base.Stamp) { err = fn(a, h, named) })
		a.Compact()
	}
	return err
}

// Get implements Backend.
func (e *Store) Get(ctx context.Context, key attune.Key, buf []byte) (rec base.Record, err error) {
	err = e.withHandle(ctx, key, func(a *arena, h *Handle, named base.Stamp) error {
		if *h != 0 {
			rec = base.Record{Stamp: named, Value: a.arenaOf(key.Hash, *h).Read(*h, buf)}
		}
		return nil
	})
	if err == nil && rec.Value == nil {
		err = base.ErrNotFound
	}
	return rec, err
}

// Put implements Backend.
func (e *Store) Put(ctx context.Context, key attune.Key, rec base.Record) error {
	return e.withHandle(ctx, key, func(a *arena, h *Handle, named base.Stamp) error {
		if rec.Stamp != named {
			a.arenaOf(key.Hash, *h).forget(h)
			return nil
		}
		return a.Write(h, key, rec)
	})
}

// Delete implements Backend. It needs only the key's hash.
func (e *Store) Delete(ctx context.Context, key attune.Key) error {
	return e.withHandle(ctx, key, func(a *arena, h *Handle, _ base.Stamp) error {
		a.arenaOf(key.Hash, *h).forget(h)
		return nil
	})
}

// forget frees a record, if there is one.
func (a *arena) forget(h *Handle) {
	if *h != 0 {
		a.Free(*h)
		*h = 0
	}
}

// Stats implements Statter.
func (e *Store) Stats() []base.Stat {
	a := e.arena.Load()
	if a == nil {
		a = &arena{totals: new(totals)}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return []base.Stat{
		{Name: "records", Value: a.records.Load()},
		{Name: "large_records", Value: int64(len(a.larges))},
		{Name: "bytes_used", Value: a.used.Load()},
		{Name: "bytes_taken", Value: a.taken.Load()},
		{Name: "pages", Value: a.pages.Load()},
		{Name: "pages_spare", Value: int64(len(a.spare))},
		{Name: "chunks_moved", Value: a.drain.moved.Load()},
	}
}

// Close implements Backend. The memory is freed with the last reference to it.
func (e *Store) Close() error { return nil }
