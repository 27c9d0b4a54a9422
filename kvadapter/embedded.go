package kvadapter

import (
	"context"
	"sync/atomic"

	"github.com/attunekv/attune"
)

// embedded is the backend in the memory of this process: see the package comment. A replica uses its
// arena directly.
type embedded struct {
	arena atomic.Pointer[arena] // nil before Attach
}

var (
	_ Memory  = (*embedded)(nil)
	_ Statter = (*embedded)(nil)
)

// Attach implements Memory.
func (e *embedded) Attach(index Index) Records {
	a := newArena(index, new(totals), 0, sharedLeaves)
	e.arena.Store(a)
	return a
}

// withHandle calls fn with the handle of a key, if the index has one.
func (e *embedded) withHandle(ctx context.Context, key attune.Key, fn func(*arena, *Handle, Stamp) error) error {
	err := context.Cause(ctx)
	if a := e.arena.Load(); a != nil && err == nil {
		a.index.WithHandle(key.Hash, func(h *Handle, named Stamp) { err = fn(a, h, named) })
		a.Compact()
	}
	return err
}

// Get implements Backend.
func (e *embedded) Get(ctx context.Context, key attune.Key, buf []byte) (rec Record, err error) {
	err = e.withHandle(ctx, key, func(a *arena, h *Handle, named Stamp) error {
		if *h != 0 {
			rec = Record{Stamp: named, Value: a.arenaOf(key.Hash, *h).Read(*h, buf)}
		}
		return nil
	})
	if err == nil && rec.Value == nil {
		err = ErrNotFound
	}
	return rec, err
}

// Put implements Backend.
func (e *embedded) Put(ctx context.Context, key attune.Key, rec Record) error {
	return e.withHandle(ctx, key, func(a *arena, h *Handle, named Stamp) error {
		if rec.Stamp != named {
			a.arenaOf(key.Hash, *h).forget(h)
			return nil
		}
		return a.Write(h, key, rec)
	})
}

// Delete implements Backend. It needs only the key's hash.
func (e *embedded) Delete(ctx context.Context, key attune.Key) error {
	return e.withHandle(ctx, key, func(a *arena, h *Handle, _ Stamp) error {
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
func (e *embedded) Stats() []Stat {
	a := e.arena.Load()
	if a == nil {
		a = &arena{pool: pool{totals: new(totals)}}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	return []Stat{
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
func (e *embedded) Close() error { return nil }
