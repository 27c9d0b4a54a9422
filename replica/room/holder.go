package room

import "math"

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
		return limit - int64(float64(limit)*MemoryReserve)
	}
	return limit
}

// MembersCost returns the bytes that some shards take of the memory of their keyspace besides their Usage, at least.
func MembersCost(limit int64, members int) int64 { return limit - usable(limit, members, 0) }

// usable returns what the memberCost of the members and some unused bytes leave of a limit: at least three quarters.
func usable(limit int64, members int, unused int64) int64 {
	free := max(limit/unusedPart, freeMembers*memberCost)
	cost := max(int64(members)*memberCost-free, 0)
	return limit - min(cost+unused, limit/4)
}

// Overhead returns the bytes that the replicas of a keyspace take of its share of the memory besides their Usage. Each
// backend has a partly filled page for each size of records, which adds up with many replicas.
func Overhead(share int64, replicas []*Account) int64 {
	unused := -max(share/unusedPart, leastUnused)
	for _, a := range replicas {
		unused += max(a.store.Unused()-unusedEach, 0)
	}
	return share - usable(share, len(replicas), max(unused, 0))
}

// Holder is an Account as a [Member].
type Holder struct {
	Account *Account
	Pool    *Pool // it learns of growth if Size is set
	Kind    Kind
	Size    int64 // of the whole memory or disk, in bytes
	Granted int64 // the lowest [Account.Offer] of the other replicas of the shard; it bounds the memory unless it is 0
}

// membership is the last grant that a Holder has got.
type membership struct {
	*Holder
	Grant
}

// Granted returns the replica's last grant of a kind of resource. It is zero before the first.
func (a *Account) Granted(kind Kind) Grant {
	if m := a.pools[kind].Load(); m != nil {
		return m.Grant
	}
	return Grant{}
}

// owned returns the fraction of the replica's capacity that other replicas cannot take as well.
func (a *Account) owned() float64 {
	if g := a.Granted(a.kind); g.Part < g.Limit {
		return g.Part / g.Limit
	}
	return 1
}

// Usage implements [Member].
func (m *Holder) Usage() Usage {
	a := m.Account
	u := Usage{Grant: a.Granted(m.Kind), Items: a.index.Len()}
	switch {
	case m.Kind == Memory:
		u.Used, u.Largest = float64(a.Usage()), float64(a.largest.Load())
	case m.Kind == Disk:
		u.Used = float64(a.index.BackendBytes()) / float64(m.Size)
	case !a.evicts():
		u.Used = a.UsedShare()
	default: // the capacity falls if the servers lose records, and is 0 while it does not bind the replica
		u.Occupied = a.UsedShare()
		if whole := a.bound.of.Current(); whole > 0 && a.store.Capacity() > 0 {
			u.Used = float64(a.index.BackendBytes()) / float64(whole)
		}
	}
	return u
}

// Grant implements [Member].
func (m *Holder) Grant(g Grant) {
	a := m.Account
	a.pools[m.Kind].Store(&membership{m, g})
	switch m.Kind {
	case Memory:
		a.limit.Store(lesser(a.Offer(), m.Granted))
		a.full.Store(min(a.limit.Load(), max(int64(g.Share), a.Usage())))
		a.resized()
	case Disk:
		// The files fill their size with garbage, so it must not overlap with that of other shards. A tiny one stalls writes.
		a.store.SetShare(max(g.Part, g.Share/4))
		a.bound.bytes.Store(int64(math.Ceil(g.Limit * float64(m.Size))))
	case Servers:
		a.store.SetShare(g.Limit)
	}
}

// NoteItem records the footprint of an item that was written.
func (a *Account) NoteItem(bytes int64) {
	for largest := a.largest.Load(); bytes > largest; largest = a.largest.Load() {
		a.largest.CompareAndSwap(largest, bytes)
	}
}

// Grow tells the pools of memory and disk that the replica has grown by some bytes, and may signal Overfull.
func (a *Account) Grow(bytes int64) {
	a.checkOverfull()
	for i := range a.pools {
		if m := a.pools[i].Load(); m != nil && m.Size > 0 {
			m.Pool.Grow(bytes, m.Size)
		}
	}
}

// Offer returns the limit that the memory of this controller alone would give the replica, in bytes; 0 means no limit.
// The other replicas of the shard need it, as they decide evictions, too.
func (a *Account) Offer() int64 { return int64(math.Ceil(a.Granted(Memory).Limit)) }
