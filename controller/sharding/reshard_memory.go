package sharding

import (
	"cmp"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// roomFor returns the copyRoom of an attempt, as far as its method check needs it.
func (r *resharder) roomFor(a *attempt, old *replica.Replica) *copyRoom {
	held := min((a.Shards*a.Replicas+len(a.Members)-1)/len(a.Members), a.Shards)
	room := &copyRoom{
		env: r.env, evicts: old.Policy.Evicts(), source: replicaSet{old}, sameBackend: true,
		loads: []copyLoad{{1, float64(held) / float64(a.Shards)}}, shards: held,
	}
	room.measure(false)
	return room
}

// watchMemory makes room for the copies of old, and aborts the attempt if it outgrows the limits. Once commands are held,
// the items grow no further, and this controller must not decide alone.
func (r *resharder) watchMemory(p *participation, old *replica.Replica) {
	for !p.manager.servesAll() { // an attempt whose shards do not start must cost no items
		if !env.Sleep(p.ctx, copyMemoryEvery) {
			return
		}
	}
	if p.held.Load() != nil {
		return
	}
	room := r.roomFor(p.attempt, old)
	room.counts, room.limits = p.counts, &p.limits
	for sh := range p.manager.table().Serving() {
		room.target = append(room.target, sh.Replica)
	}
	adjust := func() int64 {
		excess := room.adjust()
		r.resize(r.env.InUse())
		return excess
	}
	err := awaitEvictions(p.ctx, adjust)
	p.hasRoom.Store(err == nil)
	for err == nil && env.Sleep(p.ctx, copyMemoryEvery) && p.held.Load() == nil {
		adjust()
		err = room.checkGrowth(room.margin())
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil && p.held.Load() == nil {
		p.abort(err)
	}
}

// resize sets the limits of the only shard, by the settings and the attempt in progress.
func (r *resharder) resize(c *config.Config) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shards.manager.Load() == nil {
		r.resizeLocked(c)
	}
}

func (r *resharder) resizeLocked(c *config.Config) {
	limits, hotCache := new(sourceLimits), c.HotCache
	if p := r.current.Load(); p != nil {
		limits = cmp.Or(p.limits.Load(), limits)
		if kvadapter.PebbleMemory(c.Backend) > 0 { // the memtables of the new shards take that memory
			hotCache = max(hotCache-kvadapter.PebbleMemTableBytes, 0)
		}
	}
	old := r.shards.root().Replica
	old.Resize(bounded(c.MemoryLimit, limits.memory), hotCache)
	old.Values.SetShare(bounded(1, limits.share))
}

// setCurrent begins the participation in an attempt, or ends it if p is nil. r.mu is held.
func (r *resharder) setCurrent(p *participation) {
	r.current.Store(p)
	r.resizeLocked(r.env.InUse())
}
