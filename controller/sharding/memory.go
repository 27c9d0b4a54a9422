package sharding

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"sync"
	"time"

	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/wire"
)

// The shards of a controller share its memory: see package room. Any holder of a shard may decide
// the evictions of that shard, but each holder has a different set of other shards. So holders ask each other how much
// memory their pools offer, and the smallest offer is the limit of the shard.

// offersEvery is how often each holder is asked for its offers. Shards can outgrow the pool of a holder for about that
// long.
const offersEvery = 100 * time.Millisecond

// offers holds the memory that a controller offers to each of its shards, in bytes, by the number of the shard.
type offers map[int]int64

// peerOffers are the last offers of the other holders.
type peerOffers struct {
	mu sync.Mutex
	of map[uint64]*peerOffer // guarded by mu; by the id of the controller
}

// peerOffer is the state of the requests for offers to one peer.
type peerOffer struct {
	offers offers // nil before the first response; replaced, never modified
	silent bool   // the last request has failed
	asking bool   // a request is in progress
}

// serveOffers returns the offers of this controller.
func (mgr *Manager) serveOffers(context.Context, struct{}) (offers, error) {
	all := make(offers)
	for _, sh := range (*mgr.published.Load())[1:] {
		all[sh.Number] = sh.Replica.Room.Offer()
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
		if last.asking {
			continue
		}
		last.asking = true
		mgr.loops.Go(func() { mgr.requestOffer(id, last) })
	}
}

// offersDiffer reports whether holders with equal settings may offer different memory to a shard of a keyspace.
func offersDiffer(m *placement.Map, space *placement.Space) bool {
	return space.ShardCount() > 1 || len(m.Spaces) > 1 || m.Migration != nil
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
	last.asking, last.silent = false, err != nil
	if err == nil {
		last.offers = all
	}
}

// lowest returns the lowest offer of the other holders of a shard, or 0. A holder that has never
// responded sets no bound. Otherwise a restart of this controller while that holder is down would evict all items for
// which a shard has borrowed memory.
func (p *peerOffers) lowest(rep *localReplica, assignments []placement.Assignment) (granted int64) {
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
		if last.silent { // a peer that does not respond cannot raise its offer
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
