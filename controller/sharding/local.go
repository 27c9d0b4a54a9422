package sharding

import (
	"maps"
	"slices"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/replica"
)

// Local lists the open shards of a controller. It is never modified.
type Local struct {
	Meta   *shard.Shard   // the metadata group; nil with one shard
	Shards []*shard.Shard // those with keys of clients, sorted by number
	Past   Counters       // of the shards that it has closed
}

// Local returns the open shards. It takes no lock.
func (set *Set) Local() *Local {
	root := set.root() // load first: if there is still no manager afterwards, it is not the metadata group
	if mgr := set.manager.Load(); mgr != nil {
		return mgr.published.Load()
	}
	if root == nil {
		return new(Local)
	}
	return &Local{Shards: []*shard.Shard{root}}
}

// All returns Meta, if there is one, and then Shards. It returns nil until a shard is open.
func (l *Local) All() []*shard.Shard {
	if l.Meta == nil {
		return l.Shards
	}
	return append([]*shard.Shard{l.Meta}, l.Shards...)
}

// ReplicaStats adds up the statistics of the replicas, including the closed ones.
func (l *Local) ReplicaStats() replica.Stats {
	sum := l.Past.Replica
	for _, sh := range l.Shards {
		sum.Add(sh.Replica.Stats())
	}
	return sum
}

// Counters keeps what closed shards have counted, as Prometheus takes a counter that falls for a restart. All fields
// that are no counters are zero.
type Counters struct {
	Replica replica.Stats
	Raft    consistency.Status
	Gossip  consistency.GossipStatus
	Repairs consistency.RepairStatus
}

func (c *Counters) add(sh *shard.Shard) {
	c.Replica.Add(sh.Replica.Stats().Counters())
	if sh.Group != nil {
		c.Raft.Add(consistency.Status{Counts: sh.Group.Status().Counts})
	}
	if g, ok := sh.Gossiping(); ok {
		c.Gossip.Add(g.Status().Counters())
	}
	if r, ok := sh.Engine.(consistency.Repairing); ok && sh.Remote {
		c.Repairs.Add(r.Repairs().Counters())
	}
}

// publishShards updates the result of [Set.Local]. mgr.mu is held.
func (mgr *Manager) publishShards() {
	l := &Local{Meta: mgr.meta, Past: mgr.past}
	for _, number := range slices.Sorted(maps.Keys(mgr.replicas)) {
		if rep := mgr.replicas[number]; rep.sh != nil {
			l.Shards = append(l.Shards, rep.sh)
		}
	}
	mgr.published.Store(l)
}
