package sharding

import (
	"cmp"
	"slices"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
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
		if space := routes.Map.Space(sh.Number); space != nil && offersDiffer(routes.Map, space) {
			ids = append(ids, routes.Holders(sh.Number)...)
		}
	}
	return slices.DeleteFunc(ids, func(id uint64) bool { return id == mgr.id })
}

// offersDiffer reports whether holders with equal settings may offer different memory to a shard of a keyspace.
func offersDiffer(m *placement.Map, space *placement.Space) bool {
	return space.ShardCount() > 1 || len(m.Spaces) > 1 || m.Migration != nil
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

// bounded returns the lesser of a limit and a bound, which may be 0 for none.
func bounded[T int64 | float64](limit, bound T) T { return min(limit, cmp.Or(bound, limit)) }

// hotCacheOf returns the bytes of the hot caches of all replicas. During a resharding the old shard has that memory.
func (mgr *Manager) hotCacheOf(c *config.Config) int64 {
	if !mgr.live.Load() {
		return 0
	}
	return c.HotCache
}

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
		rep.sh.Replica.Values.ResizeHot(mgr.hotCache / int64(len(mgr.replicas)))
	}
}
