package sharding

import (
	"slices"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
)

// An adopted replica began as the only shard of its cluster: see reshard.go. It differs from other replicas of shard 1 for as long
// as it exists. It has the id of its controller in its group, the top of the data directory, and the whole backend, where its keys
// have no prefix and its records an earlier generation.

// incarnationOf returns the incarnation of an assignment for package cluster.
func incarnationOf(a placement.Assignment) uint16 {
	if a.Adopted {
		return cluster.Adopted
	}
	return a.Incarnation
}

// replicaID returns the id of the replica of an assignment in its group.
func replicaID(a placement.Assignment) uint64 { return cluster.ReplicaID(a.ID, incarnationOf(a)) }

// markOf returns the mark of the keys that the shards of m have on cache servers.
func markOf(m *placement.Map) kvadapter.Mark {
	if m.Adoption {
		return kvadapter.BesideWhole
	}
	return kvadapter.PartsOnly
}

// dividesAdoptedShard reports whether the keys of the adopted shard are migrating to new shards of their keyspace.
func dividesAdoptedShard(m *placement.Map) bool {
	from, to := m.Changing()
	return m.Adoption && from != nil && from.First == shard.AdoptedNumber && to.Prefix == from.Prefix
}

// adoptedBy returns the assignment of the adopted replica of a controller, and whether m lists one. m may be nil.
func adoptedBy(m *placement.Map, controller uint64) (placement.Assignment, bool) {
	if m == nil {
		return placement.Assignment{}, false
	}
	for _, a := range m.Shards[shard.AdoptedNumber-1].All() {
		if a.Adopted && a.ID == controller {
			return a, true
		}
	}
	return placement.Assignment{}, false
}

// adopt takes over the only shard, whose engine uses bus. first is the first map, which lists it.
func (mgr *Manager) adopt(only *shard.Shard, bus *cluster.Bus, first *placement.Map) {
	rep := &localReplica{condition: filled, number: shard.AdoptedNumber, bus: bus, grace: retireAfter}
	rep.assignment, _ = adoptedBy(first, mgr.id)
	bus.SetReplicas(incarnations(&first.Shards[rep.number-1]))
	rep.sh = only.Adopt()
	mgr.mu.Lock()
	mgr.replicas[rep.number], mgr.changed = rep, true
	if only.Group != nil { // changes of the leader are no sum: the metadata group continues them
		mgr.past.Raft.Terms = only.Group.Status().Terms
	}
	mgr.mu.Unlock()
	mgr.reconcile()
}

// adoptedHasLeftLocked reports whether no replica needs the records without a prefix on the servers of this controller. shared
// means that peers use these servers, too.
func (mgr *Manager) adoptedHasLeftLocked(newest *placement.Map, shared bool) bool {
	if rep := mgr.replicas[shard.AdoptedNumber]; !newest.Adoption || (rep != nil && rep.assignment.Adopted) {
		return false
	}
	usesServers := func(a placement.Assignment) bool { return a.Adopted && (shared || a.ID == mgr.id) }
	return !slices.ContainsFunc(newest.Shards[shard.AdoptedNumber-1].All(), usesServers)
}
