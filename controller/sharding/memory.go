package sharding

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/internal/report/status"
)

// The shards of a controller share its memory: see package room. Any holder of a shard may decide
// the evictions of that shard, but each holder has a different set of other shards. So holders ask each other how much
// memory their pools offer, and the smallest offer is the limit of the shard.

// Offers returns the section of the status, or nil without a manager. It takes no lock.
func (set *Set) Offers() status.Offers {
	mgr := set.newest.Load()
	if mgr == nil {
		return nil
	}
	all := make(status.Offers)
	for _, sh := range mgr.published.Load().Shards {
		all[sh.Number] = sh.Replica.Room.Offer()
	}
	return all
}

// offerers returns the ids of the peers whose offers limit a local shard. An id may be repeated.
func (mgr *Manager) offerers() (ids []uint64) {
	held := mgr.published.Load().Shards // read first, so that the map of the routing table lists all these shards
	routes := mgr.table()
	for _, sh := range held {
		if routes.Map.Space(sh.Number) != nil {
			ids = append(ids, routes.Holders(sh.Number)...)
		}
	}
	return slices.DeleteFunc(ids, func(id uint64) bool { return id == mgr.id })
}

// lowestOffer returns the lowest offer of the other holders of a shard, or 0. A holder that has never
// responded sets no bound. Otherwise a restart of this controller while that holder is down would evict all items for
// which a shard has borrowed memory.
func (p *peerRooms) lowestOffer(rep *localReplica, assignments []placement.Assignment) (granted int64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range assignments {
		last := p.of[s.ID]
		if last == nil {
			continue
		}
		offer := last.offers[rep.number]
		if offer <= 0 {
			continue
		}
		if last.silent&status.WithOffers != 0 { // a peer that does not respond cannot raise its offer
			offer = max(offer, rep.share)
		}
		granted = bounded(offer, granted)
	}
	return granted
}

// needsPeersLimits reports whether the only shard of a cluster without a map must be kept within the memory limits of its peers.
// A leader decides all evictions, and any voter may become the leader. At causal and eventual, the controller with the smallest
// limit evicts by itself, unless eviction is none.
func (set *Set) needsPeersLimits() bool {
	sh := set.gate.Table().Here(0)
	switch {
	case sh == nil:
		return false
	case sh.Group != nil:
		return sh.Group.Status().Role != "learner"
	}
	return !sh.Replica.Policy.Evicts()
}

// memoryLimit returns the memory-limit of a peer, or 0 if it has none. As with offers, a peer that does not respond does not keep
// the others below their own limits. If forValues is set, a limit counts only if it covers values, too: a peer with an external
// backend holds the same items in far less memory.
func (r *peerRoom) memoryLimit(forValues bool) int64 {
	i := slices.IndexFunc(r.rooms, func(of status.Room) bool { return of.Limit == status.MemoryLimit })
	if i < 0 || r.silent&status.WithRooms != 0 {
		return 0
	}
	if hasValues := len(r.rooms[i].Shards) > 0; forValues && !hasValues {
		return 0
	}
	return r.rooms[i].Size
}

// bounded returns the lesser of a limit and a bound, which may be 0 for none.
func bounded(limit, bound int64) int64 { return min(limit, cmp.Or(bound, limit)) }

// tune applies the settings to the replicas. mgr.mu is held.
func (mgr *Manager) tune(m *placement.Map) {
	for number, rep := range mgr.replicas {
		space := m.Space(number)
		if rep.sh == nil || space == nil {
			continue
		}
		rep.share = memoryOf(mgr.conf, m, space) / int64(m.MostHeld(number))
		rep.fraction = backendShareOf(m, number)
		rep.sh.Tune(mgr.conf, &space.Keyspace)
		rep.sh.Replica.Values.ResizeHot(mgr.conf.HotCache / int64(len(mgr.replicas)))
	}
}
