package replica

import (
	"cmp"
	"sync/atomic"

	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/policy"
	"github.com/attunekv/attune/replica/room"
)

// A round ends when 1/roundsPerLimit of the memory limit has been added.
const roundsPerLimit = 32

// A multiplication by hashSpread makes the high bits of a word depend on all of its bits.
const hashSpread = 0x9e3779b97f4a7c15

// use is what a replica records about the use of its items, besides their entries.
//
// Time is divided into rounds, by the bytes that are added. Only the first use of an item in a round
// is counted, and reported to peers. So a burst of reads does not make an item look popular, and the
// work follows the rate of evictions, however often items are read.
type use struct {
	began   atomic.Uint64 // start of the current round; every read loads it
	unsaved atomic.Bool   // a use was counted, or a round has begun, since SaveUse
	_       [64]byte      // so it does not share a cache line with the counters

	history     policy.History // in the unit of Replica.content
	added       atomic.Int64   // bytes added in this round
	ghostCredit atomic.Int64   // bytes that new ghosts may take; negative after an allocation
	rounds      atomic.Uint64
	forecast    atomic.Pointer[forecast] // nil before the first round ends

	outdated chan struct{} // see Replica.UseOutdated

	nearlyFull atomic.Bool
	filled     chan struct{} // signals that nearlyFull has become true
	// evicts is set by an eviction, and evicted is its value for the previous round. They are needed because a peer
	// with a smaller limit evicts while this replica still has free memory.
	evicts, evicted atomic.Bool
	evictedIdle     atomic.Uint64 // of the last evicted item, in milliseconds
}

// underPressure reports whether items are evicted, or soon will be.
func (u *use) underPressure() bool { return u.nearlyFull.Load() || u.evicted.Load() }

// note records a use of an item that existed before, and reports whether it was counted.
func (u *use) note(e *index.Entry, now uint64) (counted bool) {
	counted = e.Uses() == 0 || e.UsedAt() < u.began.Load()
	if counted {
		if f := u.forecast.Load(); f != nil {
			f.cell(e, now).hits.Add(1)
		}
		e.SetUses(e.Uses() + 1)
		if !u.unsaved.Load() {
			u.unsaved.Store(true)
		}
	}
	e.Use(now)
	return counted
}

// nextRound begins a round, in which the next use of each item counts again.
func (u *use) nextRound(now uint64) {
	if u.forecast.Load() == nil {
		u.forecast.CompareAndSwap(nil, new(forecast))
	}
	u.began.Store(now)
	u.rounds.Add(1)
}

// noteRead records a read by a client of this controller.
func (r *Replica) noteRead(e *index.Entry, now uint64) {
	e.SetFetched()
	if r.use.note(e, now) && r.use.underPressure() {
		r.reads.add(e.Hash())
	}
}

// noteWrite records that e was written. before is its former footprint, 0 if it is a new item. All
// replicas apply writes, so these are not reported.
func (r *Replica) noteWrite(s *index.Segment, e *index.Entry, before int64, now uint64) {
	if before == 0 {
		s.TakeGhost(e)
		e.Use(now)
		r.sizeGhosts(s, e)
	} else {
		r.use.note(e, now)
	}
	growth := r.Room.EntryFootprint(e) - before
	if growth <= 0 || r.Room.TighterLimit() == 0 {
		return
	}
	written := growth
	if before == 0 && r.Index.Cost() != nil {
		written = r.Index.Cost()(e.KeyLen(), e.Size())
	}
	if r.use.history.Add(written) {
		r.use.history.Mark(now, r.Room.Content())
	}
	r.Room.Grow(growth)
	added := r.use.added.Add(growth)
	if added >= r.roundBytes() && r.use.added.CompareAndSwap(added, 0) {
		r.beginRound(now)
	}
}

// cutoff returns the time of last use before which an item is past the least age.
func (r *Replica) cutoff() policy.Cutoff { return r.use.history.Cutoff(r.Room.Content()) }

// Loaded tells the replica that it has its initial items, from its disk or from peers. Clients wrote these long
// before they arrived here, so their arrival must not count towards the least age.
func (r *Replica) Loaded() { r.use.history.Forget() }

// noteRemoval records that the item of e is removed.
func (r *Replica) noteRemoval(s *index.Segment, e *index.Entry, evicted bool, now uint64) {
	u := &r.use
	if f := u.forecast.Load(); f != nil {
		f.cell(e, now).removals.Add(1)
	}
	if evicted {
		u.evicts.Store(true)
		u.evictedIdle.Store(e.Idle(now))
		r.tapEviction(e, now)
	}
	if u.underPressure() && r.Eviction() == Adaptive {
		s.LeaveGhost(e)
	}
}

// sizeGhosts gives a segment the ghosts that removals have asked for, when it gets the new item e. Their memory causes
// evictions, and all segments ask for it when the cache first fills. So they grow at most half as fast as items are added.
func (r *Replica) sizeGhosts(s *index.Segment, e *index.Entry) {
	if !s.WantsGhosts() {
		return
	}
	credit := &r.use.ghostCredit
	if credit.Load() < 0 {
		credit.Add(r.Room.EntryFootprint(e) / 2)
		return
	}
	if grown := r.Index.SizeGhosts(s); grown > 0 {
		credit.Add(-grown)
	}
}

func (r *Replica) beginRound(now uint64) {
	u := &r.use
	u.nextRound(now)
	u.evicted.Store(u.evicts.Swap(false))
	u.unsaved.Store(true)
	if u.rounds.Load()%saveRounds == 0 {
		wake(u.outdated)
	}
	r.checkFull()
}

// checkFull updates nearlyFull. The flag is set at three quarters of the replica's limit or of the pool's, which
// leaves time to get the reads of peers before the first eviction. It is cleared below half.
func (r *Replica) checkFull() {
	u := &r.use
	switch percent := r.Room.PercentFull(); {
	case percent < 50 || r.Eviction() == None:
		u.nearlyFull.Store(false)
	case percent >= 75 && u.nearlyFull.CompareAndSwap(false, true):
		wake(u.filled)
	}
}

// roundBytes is how many bytes are added in a round of [use], as [Replica.Footprint] counts them now.
func (r *Replica) roundBytes() int64 {
	return cmp.Or(r.Room.TighterCapacity(), r.Room.Own()) / roundsPerLimit
}

// EvictsFor reports whether items are being evicted, and the replica is at its limit in a resource of this controller.
func (r *Replica) EvictsFor(kind room.Kind) bool {
	evicting := r.use.evicts.Load() || r.use.evicted.Load()
	return evicting && r.Eviction() != None && r.Room.AtLimit(kind)
}
