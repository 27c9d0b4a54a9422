package sharding

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/replica"
)

// A share of cache servers is what a replica keeps when they are full. Until then the free room is lent. All sizes in this
// file are fractions of the capacity of the servers.

const (
	// Replicas that are below their shares keep some room free, in which they grow while the borrowers evict. Those without
	// eviction keep more, as their writes fail when it is used up.
	evictingReserve, lastingReserve = 1.0 / 32, 1.0 / 8
	// Room for items that will not be evicted, and for the copies of a migration, is made before it is needed.
	lastingAhead, copiesAhead = 1.125, 1.25
)

// claim is the need of a replica that evicts.
type claim struct{ share, demand float64 }

// divide returns the limit of each claim, which is at least its share. Each may take all free room. If there is none, those
// that are furthest above their shares must shrink.
func divide(room float64, claims []claim) (limits []float64) {
	free, shares := room, 0.0
	for _, c := range claims {
		free -= c.demand
		shares += c.share
	}
	byFullness := func(a, b claim) int { return cmp.Compare(a.demand/a.share, b.demand/b.share) }
	rest, level := room, 0.0 // level is the multiple of its share that the fullest claim gets
	for _, c := range slices.SortedFunc(slices.Values(claims), byFullness) {
		level = rest / shares
		if c.demand >= level*c.share {
			break
		}
		rest -= c.demand
		shares -= c.share
	}
	for _, c := range claims {
		limits = append(limits, max(c.share, min(level*c.share, room), c.demand+free))
	}
	return limits
}

// shareSet is replicas that use the same cache servers.
type shareSet []backendShare

func (set shareSet) totals() (shares, used float64) {
	for _, s := range set {
		shares += s.share
		used += s.replica.UsedShare()
	}
	return shares, used
}

func (set shareSet) where(selects func(backendShare) bool) shareSet {
	return slices.DeleteFunc(slices.Clone(set), func(s backendShare) bool { return !selects(s) })
}

func (set shareSet) of(space *placement.Space) shareSet {
	return set.where(func(s backendShare) bool { return s.space.First == space.First })
}

// lendServers sets the limits of the replicas that use the same cache servers. room is what the records of closed replicas
// leave of the servers. Call it regularly. mgr.mu is held.
func (mgr *Manager) lendServers(m *placement.Map, all shareSet, room float64) {
	lasting := all.where(func(s backendShare) bool { return s.replica.Eviction() == replica.None })
	evicting := all.where(func(s backendShare) bool { return s.replica.Eviction() != replica.None })
	copies := mgr.migration.copiesIn(all)
	taken, borrowed := lendToLasting(lasting, evicting, room, copies)
	shares, _ := evicting.totals()
	if len(m.Spaces) == 1 { // the other holders of these shards may have no more room than that
		room = min(room, shares)
	}
	claims := make([]claim, len(evicting))
	for i, s := range evicting {
		share, used := s.share*(1-borrowed/shares), s.replica.Claim()
		reserved := min(used+evictingReserve/float64(len(evicting)), share)
		claims[i] = claim{share, max(used, reserved, copies[s.replica])}
	}
	for i, limit := range divide(room-taken, claims) {
		s := evicting[i]
		s.setLimit(claims[i].share, bounded(limit, mgr.migration.limitsOf(s.space).share))
	}
}

// lendToLasting sets the limits of the replicas without eviction. It returns the room that they need, and how much of the
// shares of the evicting replicas is part of that.
//
// They never give room back, so they may borrow only half of what the others have. They get no room that stays occupied,
// as it does after a move, or while a borrower lacks the quorum to evict: the servers would evict their oldest items.
func lendToLasting(lasting, evicting shareSet, room float64, copies map[*replica.Replica]float64) (taken, borrowed float64) {
	const least = 1e-9 // a limit of 0 would be no limit
	shares, occupied := lasting.totals()
	others, usedByOthers := evicting.totals()
	if others+evictingReserve < usedByOthers && usedByOthers <= 1 { // more cannot really be in the servers
		occupied += usedByOthers
		if !slices.ContainsFunc(evicting, backendShare.failsToEvict) {
			occupied = min(occupied, room-lastingReserve) // they are about to free the reserve again
		}
	}
	for _, s := range lasting {
		used, most := s.replica.UsedShare(), s.share*(1+others/2/shares)
		kept := min(max(s.share, lastingAhead*used), most)
		s.setLimit(kept, min(most, max(used+room-occupied, least)))
		reserved := min(used+lastingReserve*s.share/shares, s.share)
		taken += max(lastingAhead*used, reserved, copies[s.replica])
		borrowed += max(lastingAhead*used-s.share, 0)
	}
	return taken, min(borrowed, others/2)
}

// failsToEvict reports whether the replica is still well above the limit that was last set.
func (s backendShare) failsToEvict() bool { return pendingEvictions(s.replica) > 0 }

// setLimit sets the limit of the replica. What exceeds share is a loan.
func (s backendShare) setLimit(share, limit float64) {
	s.replica.Lend(min(share, limit), max(limit-share, 0))
}

// copiesIn returns the room that each new replica of a migration needs for its copies, which arrive faster than borrowers
// would give way. m may be nil.
func (m *migration) copiesIn(all shareSet) map[*replica.Replica]float64 {
	if m == nil || m.ctx.Err() != nil || m.merges() {
		return nil
	}
	_, source := all.of(m.from).totals()
	targets, rooms := all.of(m.to), make(map[*replica.Replica]float64)
	for _, s := range targets {
		room := copiesAhead * source / float64(len(targets))
		if m.adds() { // it gets an unknown part of the source
			room = min(room, s.share)
		}
		rooms[s.replica] = room
	}
	return rooms
}
