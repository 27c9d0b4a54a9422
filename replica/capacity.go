package replica

import (
	"cmp"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/room"
)

// Over a [kvadapter.Bounded] or [kvadapter.Managed] backend a replica has two limits: memory for the index, and the
// capacity of the backend for keys and values. Eviction follows the tighter limit: the one of which the larger
// fraction is used.

// diskCost is the [kvadapter.Cost] of a Bounded backend.
func diskCost(key, value int) int64 { return kvadapter.DiskOverhead + int64(key) + int64(value) }

// SetShare sets the fraction of the backend's capacity that this replica may use. The initial share is 1.
func (r *Replica) SetShare(share float64) {
	switch {
	case r.disk != nil:
		r.disk.SetShare(share)
	case r.servers != nil:
		r.bound.of.setShare(r, share)
	}
}

// BackendKind returns the kind of the backend's capacity. bounded is false if it has none.
func (r *Replica) BackendKind() (kind room.Kind, bounded bool) {
	if r.disk != nil {
		return room.Disk, true
	}
	return room.Servers, r.servers != nil
}

// BackendPart returns [Stats.Capacity], without a lock.
func (r *Replica) BackendPart() int64 { return int64(float64(r.capacity()) * r.owned()) }

// EvictsFor reports whether items are being evicted, and the replica is at its limit in a resource of this controller.
func (r *Replica) EvictsFor(kind room.Kind) bool {
	usage, limit := r.Usage(), r.Offer()
	if backend, _ := r.BackendKind(); kind == backend {
		usage, limit = r.Index.BackendBytes(), r.capacity()
	} else if kind != room.Memory {
		return false
	}
	slack := limit/32 + usage/int64(max(r.Len(), 1)) // it evicts whole items, and the index shrinks in steps
	evicting := r.use.evicts.Load() || r.use.evicted.Load()
	return evicting && r.Eviction() != None && limit > 0 && usage >= limit-slack
}

// ServersSize returns the capacity that the cache servers report, in bytes; 0 if it is unknown.
func (r *Replica) ServersSize() int64 {
	c := r.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reported
}

// SetPeersSize sets the smallest ServersSize of the other replicas of the shard, or 0. It bounds a replica without eviction.
func (r *Replica) SetPeersSize(bytes int64) {
	c := r.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	r.bound.peers = bytes
	c.updateLocked(r)
}

// UsedShare returns the fraction of the whole capacity of cache servers that the items take; 0 if they have none.
func (r *Replica) UsedShare() float64 {
	return r.bound.of.fraction(r.Index.BackendBytes())
}

// capacity returns the limit of backendUsage, in bytes; 0 means no limit.
func (r *Replica) capacity() int64 {
	if r.disk != nil {
		return cmp.Or(r.bound.bytes.Load(), r.disk.Capacity())
	}
	if r.namesTooMany() {
		return 0
	}
	return r.bound.bytes.Load()
}

// tighterCapacity returns the capacity of the backend if that is the tighter limit now, and 0 otherwise.
func (r *Replica) tighterCapacity() int64 {
	if r.Index.Cost() == nil {
		return 0
	}
	capacity, memory := r.capacity(), r.limit.Load()
	if memory == 0 || float64(r.Index.BackendBytes())*float64(memory) > float64(r.firmUsage())*float64(capacity) {
		return capacity
	}
	return 0
}

// tighterLimit returns the tighter limit, in bytes; 0 means no limit.
func (r *Replica) tighterLimit() int64 {
	if capacity := r.tighterCapacity(); capacity > 0 {
		return capacity
	}
	return r.limit.Load()
}

// fill returns the bytes that count against the tighter limit, and that limit.
func (r *Replica) fill() (usage, limit int64) {
	if capacity := r.tighterCapacity(); capacity > 0 {
		return r.Index.BackendBytes(), capacity
	}
	return r.firmUsage(), r.limit.Load()
}

// PercentFull returns how much of the tighter limit is in use, or of the limit of the replica's keyspace if that is
// more: from 0 to 100. It is 0 without a limit.
func (r *Replica) PercentFull() int64 { return min(r.percentFull(), 100) }

// BackendExcess returns by how many bytes the items exceed the capacity of the backend, if that is the tighter
// limit. Otherwise it returns 0.
func (r *Replica) BackendExcess() int64 {
	capacity := r.tighterCapacity()
	if capacity == 0 {
		return 0
	}
	return max(r.Index.BackendBytes()-capacity, 0)
}

// Overfull returns a channel that signals that writes have taken the items clearly beyond the capacity of cache
// servers. The peer that decided them may have larger servers, so the engine must evict before the servers do.
func (r *Replica) Overfull() <-chan struct{} { return r.bound.exceeded }

// checkOverfull signals Overfull. A small excess is usual, as an eviction follows the write that needs it.
func (r *Replica) checkOverfull() {
	if bound := r.bound.bytes.Load(); bound > 0 && r.Index.BackendBytes() > bound+bound/256 {
		wake(r.bound.exceeded)
	}
}

// roundBytes is how many bytes are added in a round of [use], as [Replica.Footprint] counts them now.
func (r *Replica) roundBytes() int64 {
	return cmp.Or(r.tighterCapacity(), r.full.Load()) / roundsPerLimit
}
