package sharding

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/wire"
	"github.com/attunekv/attune/replica"
)

// The shards of a keyspace share its memory on each controller: see [replica.Pool]. Any holder of a shard may decide
// the evictions of that shard, but each holder has a different set of other shards. So holders ask each other how much
// memory their pools offer, and the smallest offer is the limit of the shard.

// offersEvery is how often each holder is asked for its offers. Shards can outgrow the pool of a holder for about that
// long.
const offersEvery = 100 * time.Millisecond

// offers holds the memory that a controller offers to each of its shards, in bytes, by the number of the shard.
type offers map[int]int64

// peerOffers are the last offers of the other holders.
type peerOffers struct {
	older peers.Older // peers whose release has a fixed share for each shard

	mu sync.Mutex
	of map[uint64]*peerOffer // guarded by mu; by the id of the controller
}

// peerOffer is the state of the requests for offers to one peer.
type peerOffer struct {
	offers offers // nil before the first response; replaced, never modified
	fixed  bool   // the release of the peer has no pools
	silent bool   // the last request has failed
	asking bool   // a request is in progress
}

// serveOffers returns the offers of this controller.
func (mgr *Manager) serveOffers(context.Context, struct{}) (offers, error) {
	all := make(offers)
	for _, sh := range (*mgr.published.Load())[1:] {
		all[sh.Number] = sh.Replica.Offer()
	}
	return all, nil
}

// requestOffers requests the offers of the peers that share a shard with this controller. It does not wait for the
// responses.
func (mgr *Manager) requestOffers() {
	held := (*mgr.published.Load())[1:] // read first, so that the map of the routing table lists all these shards
	routes, wanted := mgr.table(), make(map[uint64]bool)
	for _, sh := range held {
		if space := routes.Map.Space(sh.Number); space != nil && offersDiffer(routes.Map, space) {
			for _, id := range routes.Holders(sh.Number) {
				wanted[id] = id != mgr.id
			}
		}
	}
	p := &mgr.offers
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.of, func(id uint64, _ *peerOffer) bool { return !wanted[id] })
	for id, other := range wanted {
		if !other {
			continue
		}
		if p.of[id] == nil {
			p.of[id] = new(peerOffer)
		}
		last := p.of[id]
		if last.asking || (last.fixed && p.older.Has(id)) {
			continue
		}
		last.asking = true
		mgr.loops.Go(func() { mgr.requestOffer(id, last) })
	}
}

// offersDiffer reports whether holders with equal settings may offer different memory to a shard of a keyspace.
func offersDiffer(m *placement.Map, space *placement.Space) bool {
	mayTakeSpare := space.Prefix == "" && len(m.Spaces) > 1
	return space.ShardCount() > 1 || mayTakeSpare || m.Migration != nil
}

// requestOffer requests the offers of one peer, and records the result in last.
func (mgr *Manager) requestOffer(id uint64, last *peerOffer) {
	ctx, cancel := context.WithTimeout(mgr.ctx, reportTimeout)
	defer cancel()
	var all offers
	raw, err := mgr.c.Call(ctx, id, wire.CallOffers, []byte("{}"))
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	mgr.offers.mu.Lock()
	defer mgr.offers.mu.Unlock()
	last.asking = false
	switch {
	case err == nil:
		*last = peerOffer{offers: all}
	case errors.Is(err, cluster.ErrNoHandler):
		*last = peerOffer{fixed: true}
		mgr.offers.older.Add(id)
	default:
		last.silent = true
	}
}

// member returns a replica as a member of its pool, with the bounds that the other holders set. A holder that has never
// responded sets no bound. Otherwise a restart of this controller while that holder is down would evict all items for
// which a shard has borrowed memory.
func (p *peerOffers) member(rep *localReplica, assignments []placement.Assignment) replica.Member {
	m := replica.Member{Replica: rep.sh.Replica, Filling: !rep.served}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range assignments {
		last := p.of[s.ID]
		if last == nil {
			continue
		}
		if last.fixed {
			m.Fixed = rep.share
		}
		offer := last.offers[rep.number]
		if offer <= 0 {
			continue
		}
		if last.silent { // a peer that does not respond cannot raise its offer
			offer = max(offer, rep.share)
		}
		m.Granted = min(offer, cmp.Or(m.Granted, offer))
	}
	return m
}

// bounded returns the lesser of a limit and a bound, which may be 0 for none.
func bounded[T int64 | float64](limit, bound T) T { return min(limit, cmp.Or(bound, limit)) }

// nextSpaces returns the keyspaces by which memory is divided. From the beginning of a migration, the keyspace "" gives up
// the share of a new keyspace, or gets that of a removed one.
func nextSpaces(m *placement.Map) placement.Spaces {
	if m.Migration != nil {
		return m.Migration.Spaces
	}
	return m.Spaces
}

// takesSpare reports whether a keyspace gets, on each controller, the shares of the keyspaces that have no replica there.
// One without eviction could not give them back.
func takesSpare(c *config.Config, space *placement.Space) bool {
	return space.Prefix == "" && c.EvictionOf(&space.Keyspace) != replica.None
}

// absentFrom returns the keyspaces besides "" of which a controller has no replica, nor gets one by the migration.
func absentFrom(controller string, m *placement.Map) placement.Spaces {
	held := map[string]bool{"": true}
	for _, s := range slices.Concat(m.Spaces, nextSpaces(m)) {
		for _, sh := range m.Shards[s.First-1:][:s.ShardCount()] {
			if slices.ContainsFunc(sh.All(), func(a placement.Assignment) bool { return a.Name == controller }) {
				held[s.Prefix] = true
				break
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(nextSpaces(m)), func(s placement.Space) bool { return held[s.Prefix] })
}

// leastMemoryOf returns the bytes of the memory limit that a keyspace gets on any controller.
func leastMemoryOf(c *config.Config, m *placement.Map, space *placement.Space) int64 {
	return c.MemoryLimit / 100 * int64(nextSpaces(m).Table().Share(&space.Keyspace))
}

// memoryOf returns the bytes of the memory limit that a keyspace gets on this controller.
func memoryOf(c *config.Config, m *placement.Map, space *placement.Space) int64 {
	bytes := leastMemoryOf(c, m, space)
	if takesSpare(c, space) {
		for _, absent := range absentFrom(c.Name, m) {
			bytes += leastMemoryOf(c, m, &absent)
		}
	}
	return bytes
}

// poolLimit is memoryOf, without what a keyspace that is being removed still takes of it. mgr.mu is held.
func (mgr *Manager) poolLimit(m *placement.Map, space *placement.Space, members map[*placement.Space][]replica.Member) int64 {
	limit := memoryOf(mgr.conf, m, space)
	if space.Prefix != "" || limit == 0 {
		return limit
	}
	for other, all := range members {
		if m.Migration == nil || nextSpaces(m).Table().Find(other.Prefix) != nil {
			continue
		}
		var used int64
		for _, member := range all {
			used += member.Replica.Usage()
		}
		limit -= min(used, leastMemoryOf(mgr.conf, m, other))
	}
	return limit
}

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
		rep.share = leastMemoryOf(mgr.conf, m, space) / int64(m.MostHeld(number))
		rep.sh.Tune(mgr.conf, &space.Keyspace)
		rep.sh.Replica.ResizeHot(mgr.hotCache / int64(len(mgr.replicas)))
	}
}

// divideMemory brings the pools up to date with the map, the settings and the offers. mgr.mu is held.
func (mgr *Manager) divideMemory(m *placement.Map) {
	members := make(map[*placement.Space][]replica.Member)
	for i := range m.Shards {
		rep := mgr.replicas[i+1]
		if rep == nil || rep.sh == nil {
			continue
		}
		if space := m.Space(rep.number); space != nil {
			members[space] = append(members[space], mgr.offers.member(rep, m.Shards[i].Assignments))
		}
	}
	pools := make(map[int]*replica.Pool, len(members))
	for space, all := range members {
		pool := mgr.pools[space.First]
		if pool == nil {
			pool = new(replica.Pool)
		}
		pool.Set(replica.PoolOptions{
			Limit: mgr.poolLimit(m, space, members), Most: mgr.migration.limitsOf(space).memory,
			MaxItem: int64(mgr.conf.MaxItemOf(&space.Keyspace)), Eviction: mgr.conf.EvictionOf(&space.Keyspace),
		}, all)
		pools[space.First] = pool
	}
	mgr.pools = pools
}
