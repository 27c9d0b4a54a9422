package replica

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Collect advances a pass over the index by n entries. The pass drops the entries with a version up to the horizon
// c that are deleted, evicted, or had expired by the timestamp of c. done reports the end of the pass. A different
// c begins a new pass. fn is called for every dropped entry, and must not call r. Flushed entries already count as
// absent, and are dropped without a call, or left to Free if cache servers have their records.
//
// deleted is true if a write has removed the item: a delete, or a command with an expiration time in the past. It is false
// if the item was evicted, or has expired later.
func (r *Replica) Collect(c attune.Version, n int, fn func(h attune.KeyHash, was index.Mark, deleted bool)) (done bool) {
	p := &r.collect
	p.Lock()
	defer p.Unlock()
	if p.horizon != c {
		p.horizon = c
		p.Seek(0)
	}
	for n > 0 && !p.Done() {
		var freed int64
		n -= r.Index.Walk(&p.Pass, n, func(s *index.Segment, e *index.Entry, i uint32) {
			m := e.Mark(r.Index.Floor())
			if m != 0 && !e.Collectable(c) {
				return
			}
			if m == 0 && !e.Bare() && r.hasServers() {
				return
			}
			if !e.Bare() {
				freed += r.Room.EntryFootprint(e)
			}
			h := e.Hash()
			deleted := !m.Evicted() && e.Collectable(e.Version())
			r.discard(s, e, i)
			if m != 0 {
				fn(h, m, deleted)
			}
		})
		if freed > 0 {
			r.Values.CompactFor(freed)
		}
	}
	return p.Done()
}

// Free advances a cyclic pass over the index by n entries. The pass frees the bytes of items expired at now (unix
// milliseconds), and drops flushed entries. An expired item's entry stays: no replicated state changes. It returns
// the number of items freed, and ends early after one round.
func (r *Replica) Free(now int64, n int) (met int) {
	defer r.Values.CompactAll()
	at := index.Time(now)
	r.Index.FreeUpTo(at)
	flushedItems := 0
	r.Index.Cycle(&r.sweep.Pass, n, func(s *index.Segment, e *index.Entry, i uint32) {
		flushed := e.Mark(r.Index.Floor()) == 0
		if flushed && !e.Bare() {
			flushedItems++
		}
		if !e.Bare() && (flushed || e.Expired(at)) {
			met++
			r.free(s, e, i)
		}
		if flushed {
			r.discard(s, e, i)
		}
	})
	r.paceSweep(flushedItems)
	return met
}

// FreeExpired frees the bytes of items expired at now (unix milliseconds). Unlike Free, it reads only the pages of the index
// that may have such items. It is for a replica that must not evict yet.
func (r *Replica) FreeExpired(now int64) {
	defer r.Values.CompactAll()
	at := index.Time(now)
	visit := func(s *index.Segment, e *index.Entry, i uint32) {
		if !e.Bare() && e.Expired(at) {
			r.free(s, e, i)
		}
	}
	for p := new(index.Pass); !p.Done() && !r.queue.BusyDeleting(); {
		r.Index.WalkExpired(p, at, visit)
	}
}

// free releases the bytes of an expired or flushed item, and keeps its entry, which is at position i.
// No replicated state changes.
func (r *Replica) free(s *index.Segment, e *index.Entry, i uint32) {
	s.BeforeChange(i)
	if r.watchers.active() {
		r.notifyRemoval(e)
	}
	s.CountExpiry(e)
	r.Policy.NoteRemoval(s, e, false, r.Index.Now())
	r.Values.Discard(s, e)
	r.Index.SetFreed(s, e, i)
	r.Values.Release(e)
}

// discard removes the entry at position i, and its bytes if there are any.
func (r *Replica) discard(s *index.Segment, e *index.Entry, i uint32) {
	if !e.Bare() {
		r.free(s, e, i)
	}
	if e.IsRule() {
		r.Index.Rules.Drop(e.Hash())
	} else if !e.IsTombstone() {
		r.rememberDeath(s, e, nil, r.Index.Now())
	}
	r.remove(s, i)
}
