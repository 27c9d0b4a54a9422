package sharding

import (
	"cmp"

	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// change returns the attempt as a step from a map with one shard, which all controllers hold.
func (a *attempt) change() change {
	cs := a.controllers()
	whole := placement.New(keyspace.Table{}.Complete(a.Level.String(), 1), len(cs), false, cs, 0)
	divided := placement.New(keyspace.Table{}.Complete(a.Level.String(), a.Shards), a.Replicas, false, cs, 0)
	return copying(whole, divided, "")
}

func (a *attempt) controllers() (cs []placement.Controller) {
	for _, m := range a.Members {
		cs = append(cs, placement.Controller{Name: m.Name, ID: m.ID, Alive: true, AcceptsReplicas: true})
	}
	return cs
}

// roomFor returns the copyRoom of an attempt, as far as its method check needs it.
func (r *resharder) roomFor(a *attempt, old *replica.Replica) *copyRoom {
	room := &copyRoom{stocktaker: r.shards.stocktaker(), change: a.change(), source: replicaSet{old}}
	room.measureKeys()
	return room
}

// watchMemory makes room for the copies of old, and aborts the attempt if it outgrows the limits. Once commands are held,
// the items grow no further, and this controller must not decide alone.
func (r *resharder) watchMemory(p *participation, old *replica.Replica) {
	for !p.manager.servesAll() { // an attempt whose shards do not start must cost no items
		if !sleep.For(p.ctx, copyMemoryEvery) {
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
	room.all = append(replicaSet{old}, room.target...)
	room.neighbours = room.all
	adjust := func() int64 {
		excess := room.adjust()
		r.resize(r.env.InUse())
		return excess
	}
	err := awaitEvictions(p.ctx, adjust)
	p.hasRoom.Store(err == nil)
	for err == nil && sleep.For(p.ctx, copyMemoryEvery) && p.held.Load() == nil {
		adjust()
		err = room.checkGrowth()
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
