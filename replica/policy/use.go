package policy

import (
	"cmp"
	"sync/atomic"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica/index"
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

	history     history      // in the unit of room.Account.Content
	added       atomic.Int64 // bytes added in this round
	ghostCredit atomic.Int64 // bytes that new ghosts may take; negative after an allocation
	rounds      atomic.Uint64
	forecast    atomic.Pointer[forecast] // nil before the first round ends

	outdated chan struct{} // see Policy.UseOutdated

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

// NoteRead records a read by a client of this controller.
func (p *Policy) NoteRead(e *index.Entry, now uint64) {
	e.SetFetched()
	p.NoteUse(e, now)
}

// NoteUse records a use that the other replicas do not see. It is reported to them if they may have to evict.
func (p *Policy) NoteUse(e *index.Entry, now uint64) {
	if p.use.note(e, now) && p.use.underPressure() {
		p.reads.add(e.Hash())
	}
}

// NoteWrite records that e was written. before is its former footprint, 0 if it is a new item. All
// replicas apply writes, so these are not reported.
func (p *Policy) NoteWrite(s *index.Segment, e *index.Entry, before int64, now uint64) {
	if before == 0 {
		s.TakeGhost(e)
		e.Use(now)
		p.sizeGhosts(s, e)
	} else {
		p.use.note(e, now)
	}
	footprint := p.room.EntryFootprint(e)
	p.room.NoteItem(footprint)
	growth := footprint - before
	if growth <= 0 || p.room.TighterLimit() == 0 {
		return
	}
	written := growth
	if before == 0 && p.index.Cost() != nil {
		written = p.index.Cost()(e.KeyLen(), e.Size())
	}
	if p.use.history.Add(written) {
		p.use.history.Mark(now, p.room.Content())
	}
	p.room.Grow(growth)
	added := p.use.added.Add(growth)
	if added >= p.roundBytes() && p.use.added.CompareAndSwap(added, 0) {
		p.beginRound(now)
	}
}

// Cutoff returns the time of last use before which an item is past the least age.
func (p *Policy) Cutoff() Cutoff { return p.use.history.Cutoff(p.room.Content()) }

// Loaded notes that the replica has its initial items, from its disk or from peers. Clients wrote these long
// before they arrived here, so their arrival must not count towards the least age.
func (p *Policy) Loaded() { p.use.history.Forget() }

// NoteRemoval records that the item of e is removed.
func (p *Policy) NoteRemoval(s *index.Segment, e *index.Entry, evicted bool, now uint64) {
	u := &p.use
	if f := u.forecast.Load(); f != nil {
		f.cell(e, now).removals.Add(1)
	}
	if evicted {
		u.evicts.Store(true)
		u.evictedIdle.Store(e.Idle(now))
		p.tapEviction(e, now)
	}
	if u.underPressure() && p.Eviction() == Adaptive {
		s.LeaveGhost(e)
	}
}

// sizeGhosts gives a segment the ghosts that removals have asked for, when it gets the new item e. Their memory causes
// evictions, and all segments ask for it when the cache first fills. So they grow at most half as fast as items are added.
func (p *Policy) sizeGhosts(s *index.Segment, e *index.Entry) {
	if !s.WantsGhosts() {
		return
	}
	credit := &p.use.ghostCredit
	if credit.Load() < 0 {
		credit.Add(p.room.EntryFootprint(e) / 2)
		return
	}
	if grown := p.index.SizeGhosts(s); grown > 0 {
		credit.Add(-grown)
	}
}

func (p *Policy) beginRound(now uint64) {
	u := &p.use
	u.nextRound(now)
	u.evicted.Store(u.evicts.Swap(false))
	u.unsaved.Store(true)
	if u.rounds.Load()%saveRounds == 0 {
		sleep.Wake(u.outdated)
	}
	p.CheckFull()
}

// CheckFull must follow a change of the limit. A replica counts as nearly full from three quarters of its limit or of
// the pool's, which leaves time to get the reads of peers before the first eviction. That ends below half.
func (p *Policy) CheckFull() {
	u := &p.use
	switch percent := p.room.PercentFull(); {
	case percent < 50 || !p.Evicts():
		u.nearlyFull.Store(false)
	case percent >= 75 && u.nearlyFull.CompareAndSwap(false, true):
		sleep.Wake(u.filled)
	}
}

// roundBytes is how many bytes are added in a round of [use], as [room.Account.Footprint] counts them now.
func (p *Policy) roundBytes() int64 {
	return cmp.Or(p.room.TighterCapacity(), p.room.Own()) / roundsPerLimit
}

// EvictsFor reports whether items are being evicted, and the replica is at its limit in a resource of this controller.
func (p *Policy) EvictsFor(kind room.Kind) bool {
	evicting := p.use.evicts.Load() || p.use.evicted.Load()
	return evicting && p.Evicts() && p.room.AtLimit(kind)
}

// IndexReplaced notes that an install has brought entries without use counts. If the replica is nearly full, Filled
// signals again, so that the counts are requested from peers.
func (p *Policy) IndexReplaced() {
	p.use.nearlyFull.Store(false)
	p.CheckFull()
}
