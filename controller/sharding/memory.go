package sharding

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/peers"
	"github.com/attunekv/attune/internal/wire"
	"github.com/attunekv/attune/replica"
)

// The shards of a keyspace share its memory on each controller: see [replica.Pool]. Any holder of a shard
// may decide its evictions, and each has other shards besides. So holders ask each other what their pools
// offer, and the least offer is the limit of the shard.

// offersEvery is how often a holder is asked. For about that long, shards can outgrow its pool.
const offersEvery = 100 * time.Millisecond

// offers are bytes, by the number of the shard.
type offers map[int]int64

// peerOffers are the last offers of the other holders.
type peerOffers struct {
	older peers.Older // that have a fixed share for each shard

	mu sync.Mutex
	of map[uint64]*peerOffer // guarded by mu; by the id of the controller
}

type peerOffer struct {
	offers offers // nil before the first response; replaced, never modified
	fixed  bool   // its release has no pools
	silent bool   // the last request has failed
	asking bool
}

// serveOffers returns the offers of this controller.
func (k *Manager) serveOffers(context.Context, struct{}) (offers, error) {
	all := make(offers)
	for _, sh := range (*k.published.Load())[1:] {
		all[sh.Number] = sh.Replica.Offer()
	}
	return all, nil
}

// requestOffers asks the holders that share a shard with this controller, and does not wait for them.
func (k *Manager) requestOffers() {
	held := (*k.published.Load())[1:] // first, so that the routes have a map with all of them
	routes, wanted := k.table(), make(map[uint64]bool)
	for _, sh := range held {
		if space := routes.Map.Space(sh.Number); space != nil && space.Shards > 1 {
			for _, id := range routes.Holders(sh.Number) {
				wanted[id] = id != k.id
			}
		}
	}
	p := &k.offers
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
		if last.asking || last.fixed && p.older.Has(id) {
			continue
		}
		last.asking = true
		k.loops.Go(func() { k.requestOffer(id, last) })
	}
}

func (k *Manager) requestOffer(id uint64, last *peerOffer) {
	ctx, cancel := context.WithTimeout(k.ctx, reportTimeout)
	defer cancel()
	var all offers
	raw, err := k.c.Call(ctx, id, wire.CallOffers, []byte("{}"))
	if err == nil {
		err = json.Unmarshal(raw, &all)
	}
	k.offers.mu.Lock()
	defer k.offers.mu.Unlock()
	last.asking = false
	switch {
	case err == nil:
		*last = peerOffer{offers: all}
	case errors.Is(err, cluster.ErrNoHandler):
		*last = peerOffer{fixed: true}
		k.offers.older.Add(id)
	default:
		last.silent = true
	}
}

// member returns a replica with the bounds that the other holders set. A holder that has never responded
// sets none: else a restart while it is away would evict all that a shard has borrowed.
func (p *peerOffers) member(h *localReplica, seats []placement.Seat) replica.Member {
	m := replica.Member{Replica: h.sh.Replica, Filling: !h.served}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range seats {
		last := p.of[s.ID]
		if last == nil {
			continue
		}
		if last.fixed {
			m.Fixed = h.share
		}
		offer := last.offers[h.number]
		if offer <= 0 {
			continue
		}
		if last.silent { // it cannot raise its offer
			offer = max(offer, h.share)
		}
		m.Granted = min(offer, cmp.Or(m.Granted, offer))
	}
	return m
}

// memoryOf returns the part of the memory limit that a keyspace has.
func (k *Manager) memoryOf(m *placement.Map, space *placement.Space) int64 {
	spaces := m.Spaces
	if m.Migration != nil { // "" makes room for a new keyspace, or gets that of a former one
		spaces = m.Migration.Spaces
	}
	return k.conf.MemoryLimit / 100 * int64(spaces.Table().Share(&space.Keyspace))
}

// tune applies the settings to the replicas. k.mu is held.
func (k *Manager) tune(m *placement.Map) {
	for number, h := range k.replicas {
		space := m.Space(number)
		if h.sh == nil || space == nil {
			continue
		}
		most := 1
		for _, s := range m.Shards[number-1].Seats {
			most = max(most, m.HeldOf(space, s.Name))
		}
		h.share = k.memoryOf(m, space) / int64(most)
		h.sh.Tune(k.conf, &space.Keyspace)
		h.sh.Replica.ResizeHot(k.conf.HotCache / int64(len(k.replicas)))
	}
}

// divideMemory brings the pools up to date with the map, the settings and the offers. k.mu is held.
func (k *Manager) divideMemory(m *placement.Map) {
	members := make(map[*placement.Space][]replica.Member)
	for i := range m.Shards {
		h := k.replicas[i+1]
		if h == nil || h.sh == nil {
			continue
		}
		if space := m.Space(h.number); space != nil {
			members[space] = append(members[space], k.offers.member(h, m.Shards[i].Seats))
		}
	}
	pools := make(map[int]*replica.Pool, len(members))
	for space, all := range members {
		pool := k.pools[space.First]
		if pool == nil {
			pool = new(replica.Pool)
		}
		pool.Set(replica.PoolOptions{
			Limit: k.memoryOf(m, space), MaxItem: int64(k.conf.MaxItemOf(&space.Keyspace)), Eviction: k.conf.EvictionOf(&space.Keyspace),
		}, all)
		pools[space.First] = pool
	}
	k.pools = pools
}
