package replica

import (
	"cmp"
	"math"

	"github.com/attunekv/attune/replica/room"
)

const (
	// The backends of a keyspace may have 1/unusedPart of its memory unused, or leastUnused bytes, before that counts.
	// Each may have unusedEach bytes besides, as it keeps a few pages whatever is evicted.
	unusedPart, leastUnused, unusedEach = 32, 4 << 20, 160 << 10
	// memberCost is the memory of a shard that is in no account: its structures, and the least that its buffers take.
	// It counts against the limit as far as all members together exceed 1/unusedPart of the limit, and the cost of
	// freeMembers.
	memberCost, freeMembers = 768 << 10, 4
)

// PoolCapacity returns the bytes that some shards can count on together, given the memory of their keyspace.
func PoolCapacity(limit int64, members int) int64 {
	limit = usable(limit, members, 0)
	if members > 1 {
		return limit - int64(float64(limit)*room.MemoryReserve)
	}
	return limit
}

// usable returns what the memberCost of the members and some unused bytes leave of a limit: at least three quarters.
func usable(limit int64, members int, unused int64) int64 {
	free := max(limit/unusedPart, freeMembers*memberCost)
	cost := max(int64(members)*memberCost-free, 0)
	return limit - min(cost+unused, limit/4)
}

// Overhead returns the bytes that the replicas of a keyspace take of its share of the memory besides their Usage. Each
// backend has a partly filled page for each size of records, which adds up with many replicas.
func Overhead(share int64, replicas []*Replica) int64 {
	unused := -max(share/unusedPart, leastUnused)
	for _, r := range replicas {
		if r.memory != nil {
			unused += max(r.memory.Unused()-unusedEach, 0)
		}
	}
	return share - usable(share, len(replicas), max(unused, 0))
}

// lesser returns the lesser of two limits, of which the second may be 0 for none.
func lesser(limit, other int64) int64 { return min(limit, cmp.Or(other, limit)) }

// Member is a replica as a [room.Member].
type Member struct {
	Replica *Replica
	Pool    *room.Pool // it learns of growth if Size is set
	Kind    room.Kind
	Size    int64 // of the whole memory or disk, in bytes
	Granted int64 // the lowest [Replica.Offer] of the other replicas of the shard; it bounds the memory unless it is 0
}

// membership is the last grant that a Member has got.
type membership struct {
	*Member
	room.Grant
}

// Granted returns the replica's last grant of a kind of resource. It is zero before the first.
func (r *Replica) Granted(kind room.Kind) room.Grant {
	if m := r.pools[kind].Load(); m != nil {
		return m.Grant
	}
	return room.Grant{}
}

// owned returns the fraction of the replica's capacity that other replicas cannot take as well.
func (r *Replica) owned() float64 {
	kind, _ := r.BackendKind()
	if g := r.Granted(kind); g.Part < g.Limit {
		return g.Part / g.Limit
	}
	return 1
}

// Usage implements [room.Member].
func (m *Member) Usage() room.Usage {
	r := m.Replica
	u := room.Usage{Limit: r.Granted(m.Kind).Limit, Items: r.Len()}
	switch {
	case m.Kind == room.Memory:
		u.Used = float64(r.Usage())
	case m.Kind == room.Disk:
		u.Used = float64(r.Index.BackendBytes()) / float64(m.Size)
	case r.Eviction() == None:
		u.Used = r.UsedShare()
	default: // the capacity falls if the servers lose records, and is 0 while it does not bind the replica
		u.Occupied = r.UsedShare()
		if whole := r.bound.of.current(); whole > 0 && r.capacity() > 0 {
			u.Used = float64(r.Index.BackendBytes()) / float64(whole)
		}
	}
	return u
}

// Grant implements [room.Member].
func (m *Member) Grant(g room.Grant) {
	r := m.Replica
	r.pools[m.Kind].Store(&membership{m, g})
	switch m.Kind {
	case room.Memory:
		r.limit.Store(lesser(r.Offer(), m.Granted))
		r.full.Store(min(r.limit.Load(), max(int64(g.Share), r.Usage())))
		r.checkFull()
	case room.Disk:
		// The files fill their size with garbage, so it must not overlap with that of other shards. A tiny one stalls writes.
		r.disk.SetShare(max(g.Part, g.Share/4))
		r.bound.bytes.Store(int64(math.Ceil(g.Limit * float64(m.Size))))
	case room.Servers:
		r.SetShare(g.Limit)
	}
}

// growPools tells the pools of memory and disk that the replica has grown by some bytes.
func (r *Replica) growPools(bytes int64) {
	for i := range r.pools {
		if m := r.pools[i].Load(); m != nil && m.Size > 0 {
			m.Pool.Grow(bytes, m.Size)
		}
	}
}

// Offer returns the limit that the memory of this controller alone would give the replica, in bytes; 0 means no limit.
// The other replicas of the shard need it, as they decide evictions, too.
func (r *Replica) Offer() int64 { return int64(math.Ceil(r.Granted(room.Memory).Limit)) }
