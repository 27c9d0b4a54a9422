package room

import (
	"cmp"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica/index"
)

// RecordOverhead is the approximate memory of a record in this process besides its key and value, in bytes.
const RecordOverhead = 8

// TombstoneBytes is the memory of a tombstone. The limit counts it only after [Account.ChargeTombstones].
const TombstoneBytes = index.Overhead

// Store is what an Account asks of the store of the values. All sizes are in bytes.
type Store interface {
	// Used is the memory that the store takes for the items.
	Used() int64
	// Unused is the memory that it holds besides, in partly filled pages.
	Unused() int64
	// KeyFootprint estimates what a key of some length adds to Used, if its value is outside this process.
	KeyFootprint(length int) int64
	// Capacity is the limit of the index's BackendBytes; 0 means no limit.
	Capacity() int64
	// SetShare sets the fraction of the backend's capacity that this replica may use. The initial share is 1.
	SetShare(share float64)
}

// Account has the limits of one replica, and tells how full it is. Its methods may be called concurrently.
//
// Over a backend with a capacity there are two limits: memory for the index, and that capacity for keys and values.
// Eviction follows the tighter limit: the one of which the larger fraction is used.
type Account struct {
	index   *index.Index
	store   Store
	kind    Kind // of the resource that the values take
	evicts  func() bool
	resized func()

	limit   atomic.Int64                         // see Limit
	full    atomic.Int64                         // see Own
	charged atomic.Int64                         // bytes of tombstones that count against the limit
	largest atomic.Int64                         // see Usage.Largest
	pools   [Disk + 1]atomic.Pointer[membership] // by the kind of resource; nil before the first grant
	bound   bound                                // in a backend with a capacity
	sole    soleLimits

	// Provisional is how many bytes of its memory the store will free if the limit is exceeded. They cause no eviction.
	Provisional atomic.Int64
}

// Init prepares the zero Account for Attach. servers may be nil. evicts reports whether the replica's policy evicts
// items, and resized is called when the memory limit was set.
func (a *Account) Init(x *index.Index, servers *Capacity, evicts func() bool, resized func()) {
	a.index, a.evicts, a.resized = x, evicts, resized
	a.bound.of = cmp.Or(servers, new(Capacity))
}

// Attach sets the store, and the kind of resource that its values take.
func (a *Account) Attach(store Store, kind Kind) {
	a.store, a.kind = store, kind
	if kind == Servers {
		a.bound.exceeded = make(chan struct{}, 1)
	}
}

// BackendKind returns the kind of resource that the values take. bounded reports that it has a capacity of its own.
func (a *Account) BackendKind() (kind Kind, bounded bool) { return a.kind, a.index.Cost() != nil }

// CountsValues reports whether the values count against the memory limit.
func (a *Account) CountsValues() bool { return a.kind == Memory }

// Evicts reports whether the replica evicts items at its limit. Otherwise it rejects writes.
func (a *Account) Evicts() bool { return a.evicts() }

// Limit is the memory limit, in bytes; 0 means no limit.
func (a *Account) Limit() int64 { return a.limit.Load() }

// soleLimits are the memory limits of a replica that is in no Pool, in bytes; 0 means no limit. The lesser one applies.
type soleLimits struct {
	mu         sync.Mutex
	own, peers int64
}

// SetLimit sets the memory limit of a replica that is in no Pool.
func (a *Account) SetLimit(bytes int64) {
	a.sole.mu.Lock()
	defer a.sole.mu.Unlock()
	a.sole.own = bytes
	a.grantSoleLocked()
}

// SetPeersLimit bounds a replica that is in no Pool by the smallest memory limit of its peers, in bytes; 0 lifts the bound.
func (a *Account) SetPeersLimit(bytes int64) {
	a.sole.mu.Lock()
	defer a.sole.mu.Unlock()
	if a.sole.peers != bytes {
		a.sole.peers = bytes
		a.grantSoleLocked()
	}
}

func (a *Account) grantSoleLocked() {
	all, alone := float64(a.sole.own), &Holder{Account: a, Kind: Memory, Granted: a.sole.peers}
	alone.Grant(Grant{Limit: all, Most: all, Share: all})
}

// Own is the memory that the replica can have without taking any from other replicas. It is at most Limit.
func (a *Account) Own() int64 { return a.full.Load() }

// Bound is the replica's part of the capacity of its backend, in bytes; 0 if it was given none.
func (a *Account) Bound() int64 { return a.bound.bytes.Load() }

// Usage returns the number of bytes that count against the memory limit.
func (a *Account) Usage() int64 {
	n := max(a.index.Memory()-a.index.Tombstones()*TombstoneBytes, index.EntrySize) // in a full table, tombstones take less
	n += a.store.Used()
	if a.CountsValues() {
		n += a.charged.Load()
	}
	return n + a.index.Items()*a.tombstoneReserve()
}

// tombstoneReserve returns how many bytes each item counts for the tombstones that may come. An eviction frees little
// memory over an external backend, as it turns an entry into a tombstone. So up to a ninth of the limit is kept for them.
// With more, a full index of the first releases, whose items count 72 bytes, would not fit after an upgrade.
func (a *Account) tombstoneReserve() int64 {
	if a.index.KeepsTombstones() && !a.CountsValues() {
		return 8
	}
	return 0
}

// ChargeTombstones makes all but free tombstones count against the memory limit until its next call, so that
// items are evicted for them. They take at most half of the limit, or in a pool of an equal share of it. The result
// reports whether that is enough. Over an external backend nothing is charged, and they may take only
// the memory that the items leave.
func (a *Account) ChargeTombstones(free int64) (fit bool) {
	excess, limit := max(a.index.Tombstones()-free, 0)*TombstoneBytes, int64(a.Granted(Memory).Share)
	most := limit / 2
	if !a.CountsValues() {
		most = min(most, a.index.Items()*a.tombstoneReserve()+max(a.full.Load()-a.Usage(), 0))
	}
	a.charged.Store(min(excess, most))
	return limit == 0 || excess <= most
}

// firmUsage is Usage without the provisional texts that exceed the memory limit.
func (a *Account) firmUsage() int64 {
	usage, provisional := a.Usage(), a.Provisional.Load()
	if provisional <= 0 {
		return usage
	}
	return usage - min(provisional, a.store.Used(), a.MemoryExcess(usage))
}

// MemoryExcess returns by how many bytes a usage exceeds the memory limit, or 0.
func (a *Account) MemoryExcess(usage int64) int64 { return usage - lesser(usage, a.limit.Load()) }

// TighterCapacity returns the capacity of the backend if that is the tighter limit now, and 0 otherwise.
func (a *Account) TighterCapacity() int64 {
	if a.index.Cost() == nil {
		return 0
	}
	return a.capacityIfTighter()
}

// capacityIfTighter is a function of its own, so that TighterCapacity is inlined.
func (a *Account) capacityIfTighter() int64 {
	capacity, memory := a.store.Capacity(), a.limit.Load()
	if memory == 0 || float64(a.index.BackendBytes())*float64(memory) > float64(a.firmUsage())*float64(capacity) {
		return capacity
	}
	return 0
}

// TighterLimit returns the tighter limit, in bytes; 0 means no limit.
func (a *Account) TighterLimit() int64 {
	if capacity := a.TighterCapacity(); capacity > 0 {
		return capacity
	}
	return a.limit.Load()
}

// Fill returns the bytes that count against the tighter limit, and that limit.
func (a *Account) Fill() (usage, limit int64) {
	if capacity := a.TighterCapacity(); capacity > 0 {
		return a.index.BackendBytes(), capacity
	}
	return a.firmUsage(), a.limit.Load()
}

// Over reports whether index and bytes together exceed the memory limit, or the items the capacity of the backend.
// Tombstones count only as far as [Account.ChargeTombstones] has charged them.
func (a *Account) Over() bool { return a.OverWith(0) }

// OverWith is Over after changes that grow the usage by pending bytes.
func (a *Account) OverWith(pending int64) bool {
	usage, limit := a.Fill()
	return limit > 0 && usage+pending > limit
}

// Excess returns by how many bytes the usage exceeds the tighter limit; it is negative below the limit. Without a
// limit the result is meaningless.
func (a *Account) Excess() int64 {
	usage, limit := a.Fill()
	return usage - limit
}

// PercentFull returns how much of the tighter limit is in use, or of the limit of the replica's keyspace if that is
// more: from 0 to 100. It is 0 without a limit.
func (a *Account) PercentFull() int64 {
	usage, limit := a.Fill()
	if limit == 0 {
		return 0
	}
	return min(max(usage*100/limit, int64(100*a.Granted(Memory).Full)), 100)
}

// AtLimit reports whether the replica is at its limit in a resource of this controller.
func (a *Account) AtLimit(kind Kind) bool {
	usage, limit := a.Usage(), a.Offer()
	switch kind {
	case Memory:
	case a.kind:
		usage, limit = a.index.BackendBytes(), a.store.Capacity()
	default:
		return false
	}
	slack := limit/32 + usage/max(a.index.Items(), 1) // it evicts whole items, and the index shrinks in steps
	return limit > 0 && usage >= limit-slack
}

// BackendExcess returns by how many bytes the items exceed the capacity of the backend, if that is the tighter
// limit. Otherwise it returns 0.
func (a *Account) BackendExcess() int64 {
	capacity := a.TighterCapacity()
	if capacity == 0 {
		return 0
	}
	return max(a.index.BackendBytes()-capacity, 0)
}

// BackendPart returns the capacity of the backend without what may still be borrowed, in bytes.
func (a *Account) BackendPart() int64 { return int64(float64(a.store.Capacity()) * a.owned()) }

// Overfull returns a channel that signals that writes have taken the items clearly beyond the capacity of cache
// servers. The peer that decided them may have larger servers, so the engine must evict before the servers do.
func (a *Account) Overfull() <-chan struct{} { return a.bound.exceeded }

// checkOverfull signals Overfull. A small excess is usual, as an eviction follows the write that needs it.
func (a *Account) checkOverfull() {
	if bound := a.bound.bytes.Load(); bound > 0 && a.index.BackendBytes() > bound+bound/256 {
		sleep.Wake(a.bound.exceeded)
	}
}

// Content returns the bytes of all items, by which the least age is measured. Over a backend with a capacity these are
// the bytes there, whichever limit is tighter: that may change at any time, and the history needs one unit.
func (a *Account) Content() int64 {
	if a.index.Cost() != nil {
		return a.index.BackendBytes()
	}
	return a.index.Items()*(index.Overhead+a.tombstoneReserve()) + a.store.Used()
}

// Footprint estimates what an item counts against the tighter limit, by the lengths of its key and value.
func (a *Account) Footprint(key, value int) int64 {
	if a.CountsValues() { // each embedded set comes here twice, so it makes no call
		return index.Overhead + RecordOverhead + int64(key) + int64(value)
	}
	if a.TighterCapacity() > 0 {
		return a.index.Cost()(key, value)
	}
	return index.Overhead + a.tombstoneReserve() + a.store.KeyFootprint(key)
}

// EntryFootprint is the Footprint of the item of e.
func (a *Account) EntryFootprint(e *index.Entry) int64 { return a.Footprint(e.KeyLen(), e.Size()) }

// FootprintOf is the Footprint of the item of a key, or 0 if it has none.
func (a *Account) FootprintOf(h attune.KeyHash) int64 {
	s := a.index.Segment(h)
	s.Lock()
	defer s.Unlock()
	if e, _ := s.Find(h); e != nil {
		return a.EntryFootprint(e)
	}
	return 0
}

// Growth estimates by how much Usage grows if c replaces old, which may be the zero Item.
func (a *Account) Growth(c *attune.Change, old *attune.Item) (bytes int64) {
	if old.Version != 0 && !old.Deleted {
		bytes -= a.Footprint(len(c.Key.Text), old.Size)
	}
	if !c.Item.Deleted {
		bytes += a.Footprint(len(c.Key.Text), c.Item.Size)
	}
	return bytes
}

// HasCapacity reports whether the replica stays within its limit if c, the result of op, replaces old, after other
// changes that grow Usage by pending bytes. Engines call it if the policy evicts nothing. A value that is no longer than
// the old one always fits, and so does another digit of a counter.
func (a *Account) HasCapacity(op *attune.Op, c *attune.Change, old *attune.Item, pending int64) bool {
	growth := a.Growth(c, old)
	counts := op.Verb == attune.Incr || op.Verb == attune.Decr
	addsDigit := counts && growth < index.Overhead
	if a.TighterLimit() == 0 || growth <= 0 || addsDigit {
		return true
	}
	return a.Excess()+pending+growth <= 0
}
