package replica

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/room"
)

// collectable reports whether e may be dropped at the GC horizon. It uses no local clock, so
// all replicas drop the same entries.
func (e *entry) collectable(horizon attune.Version) bool {
	return e.version <= horizon && (e.isTombstone() || e.expired(uint64(horizon)>>timeShift))
}

// SetCollected sets the GC horizon: all replicas have all changes up to that version, so tombstones
// up to it may be dropped. A change with such a version, for a key without an entry, is rejected.
// The horizon never decreases.
func (r *Replica) SetCollected(horizon attune.Version) { raise(&r.collected, uint64(horizon)) }

// Collected is the GC horizon; 0 if it was never set.
func (r *Replica) Collected() attune.Version { return attune.Version(r.collected.Load()) }

// Tombstones returns [Stats.Tombstones], without a lock.
func (r *Replica) Tombstones() int64 { return r.bare.Load() }

// ChargeTombstones makes all but free tombstones count against the memory limit until its next call, so that
// items are evicted for them. They take at most half of the limit, or in a pool of an equal share of it. The result
// reports whether that is enough. Over an external backend nothing is charged, and they may take only
// the memory that the items leave.
func (r *Replica) ChargeTombstones(free int64) (fit bool) {
	excess, limit := max(r.Tombstones()-free, 0)*TombstoneBytes, int64(r.Granted(room.Memory).Share)
	most := limit / 2
	if r.memory == nil {
		most = min(most, r.items.Load()*r.tombstoneReserve()+max(r.full.Load()-r.Usage(), 0))
	}
	r.charged.Store(min(excess, most))
	return limit == 0 || excess <= most
}

// Collect advances a pass over the index by n entries. The pass drops the entries with a version up to the horizon
// c that are deleted, evicted, or had expired by the timestamp of c. done reports the end of the pass. A different
// c begins a new pass. fn is called for every dropped entry, and must not call r. Flushed entries already count as
// absent, and are dropped without a call.
func (r *Replica) Collect(c attune.Version, n int, fn func(h attune.KeyHash, was Mark)) (done bool) {
	p := &r.collect
	p.Lock()
	defer p.Unlock()
	if p.horizon != c {
		p.horizon, p.segment, p.pos = c, 0, 0
	}
	for n > 0 && p.segment < segments {
		var freed int64
		n -= r.walk(&p.pass, n, func(s *segment, e *entry, i uint32) {
			m := e.mark(r.Floor())
			if m != 0 && !e.collectable(c) {
				return
			}
			if !e.bare() {
				freed += r.footprint(e)
			}
			h := e.hash
			r.discard(s, e, i)
			if m != 0 {
				fn(h, m)
			}
		})
		if freed > 0 {
			r.compactFor(freed)
		}
	}
	return p.segment == segments
}

// Free advances a cyclic pass over the index by n entries. The pass frees the bytes of items expired at now (unix
// milliseconds), and drops flushed entries. An expired item's entry stays: no replicated state changes. It returns
// the number of items freed, and ends early after one round.
func (r *Replica) Free(now int64, n int) (met int) {
	defer r.compactAll()
	at := entryTime(now)
	r.freed.Store(at) // may go backwards: a clock that was ahead can be set back
	r.cycle(&r.sweep, n, func(s *segment, e *entry, i uint32) {
		flushed := e.mark(r.Floor()) == 0
		if !e.bare() && (flushed || e.expired(at)) {
			met++
			r.free(s, e, i)
		}
		if flushed {
			r.discard(s, e, i)
		}
	})
	return met
}

// free releases the bytes of an expired or flushed item, and keeps its entry, which is at position i.
// No replicated state changes.
func (r *Replica) free(s *segment, e *entry, i uint32) {
	s.beforeChange(i)
	if r.watchers.active() {
		r.notifyRemoval(e)
	}
	s.expire(e)
	r.noteRemoval(s, e, false, r.now())
	if r.memory == nil {
		r.cleaner.discard(s, e)
	}
	r.count(s, e, -1)
	e.makeFreed()
	r.count(s, e, 1)
	r.release(e)
}

// discard removes the entry at position i, and its bytes if there are any.
func (r *Replica) discard(s *segment, e *entry, i uint32) {
	if !e.bare() {
		r.free(s, e, i)
	}
	if e.rule() {
		r.rules.drop(e.hash)
	}
	r.remove(s, i)
}
