package replica

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// A pool is divided anew whenever its members have grown by 1/poolSteps of its limit.
	poolSteps = 256
	// 1/poolReserve of a pool is held in reserve. A replica that begins to grow uses the reserve while the large
	// ones evict.
	poolReserve = 16
	// The backends of a pool may have 1/unusedPart of its limit unused, or leastUnused bytes, before that counts.
	// Each may have unusedEach bytes besides, as it keeps a few pages whatever is evicted.
	unusedPart, leastUnused, unusedEach = 32, 4 << 20, 160 << 10
	// memberCost is the memory of a shard that is in no account: its structures, and the least that its buffers take.
	// It counts against the limit as far as all members together exceed 1/unusedPart of the limit, and the cost of
	// freeMembers.
	memberCost, freeMembers = 768 << 10, 4
)

// Pool divides one memory limit among replicas by need. While memory is free, any replica may use it. When the pool
// is full, the largest replicas evict down to a common level, which is at least an equal share. No replica grows
// while the pool is over its limit, as a large one may lack the quorum to evict.
//
// The zero value has no members. Its methods may be called concurrently.
type Pool struct {
	grown   atomic.Int64 // bytes added since the last division
	step    atomic.Int64 // value of grown at which the next division is due
	percent atomic.Int64 // percentage of the limit that was in use at the last division

	mu      sync.Mutex // guards the rest; it may be taken under the lock of a segment
	options PoolOptions
	claims  []claim
}

// PoolOptions configure a [Pool].
type PoolOptions struct {
	Limit    int64 // bytes; 0 means no limit
	Most     int64 // bounds the usage of all members further, in bytes, unless it is 0
	MaxItem  int64 // bytes
	Eviction Eviction
}

// Member is a replica in a [Pool].
type Member struct {
	Replica *Replica
	// Filling is set while the replica receives its items from a peer: its size is less than its need.
	Filling bool
	// Granted is the lowest [Replica.Offer] of the other replicas of the shard. Fixed is the memory share of a
	// replica of the shard that has no pool. Each bounds this replica's limit, unless it is 0.
	Granted, Fixed int64
}

// PoolCapacity returns the total bytes of the members of a full pool, given its limit and the number of members.
func PoolCapacity(limit int64, members int) int64 {
	limit = usable(limit, members, 0)
	if members > 1 {
		return limit - limit/poolReserve
	}
	return limit
}

// usable returns what the memberCost of the members and some unused bytes leave of a limit: at least three quarters.
func usable(limit int64, members int, unused int64) int64 {
	free := max(limit/unusedPart, freeMembers*memberCost)
	cost := max(int64(members)*memberCost-free, 0)
	return limit - min(cost+unused, limit/4)
}

// claim is a member during a division.
type claim struct {
	Member
	usage, items int64
	offer        int64
}

// Set replaces the options and the members, and divides the limit. Call it regularly: the pool notices
// by itself only that members grow.
func (p *Pool) Set(o PoolOptions, members []Member) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.options = o
	p.step.Store(o.Limit / poolSteps)
	clear(p.claims)
	p.claims = p.claims[:0]
	for _, m := range members {
		m.Replica.pool.Store(p)
		p.claims = append(p.claims, claim{Member: m})
	}
	p.divideLocked()
}

// grow records that a member has grown.
func (p *Pool) grow(bytes int64) {
	if p.grown.Add(bytes) >= p.step.Load() && p.mu.TryLock() {
		defer p.mu.Unlock()
		p.divideLocked()
	}
}

// divideLocked sets the limits of all members.
func (p *Pool) divideLocked() {
	p.grown.Store(0)
	limit := p.options.Limit
	if limit == 0 || len(p.claims) == 0 {
		for i := range p.claims {
			p.claims[i].Replica.offer.Store(0)
			p.claims[i].Replica.equalShare.Store(0)
			p.claims[i].Replica.setLimit(0, 0, 0)
		}
		return
	}
	limit = lesser(usable(limit, len(p.claims), p.excessUnused()), p.options.Most)
	free := limit
	for i := range p.claims {
		c := &p.claims[i]
		c.usage, c.items = c.Replica.Usage(), int64(c.Replica.Len())
		free -= c.usage
	}
	p.percent.Store((limit - free) * 100 / limit)
	share := limit / int64(len(p.claims))
	level := p.offerLevel(limit, share)
	for i := range p.claims {
		c := &p.claims[i]
		r := c.Replica
		switch {
		case c.Filling:
		case free >= 0:
			c.offer = min(c.offer, c.usage+free)
		default: // the usage alone would rise with every write that has not evicted yet
			c.offer = min(c.offer, lesser(c.usage, r.offer.Load()))
		}
		r.offer.Store(c.offer)
		r.equalShare.Store(lesser(share, c.Fixed))
		r.setLimit(lesser(lesser(c.offer, c.Granted), c.Fixed), lesser(level, c.Fixed), max(share, c.usage))
	}
}

// excessUnused returns how much of the unused memory of the backends counts against the limit.
// Each backend has a partly filled page for each size of records, which adds up with many members.
func (p *Pool) excessUnused() int64 {
	limit := p.options.Limit
	excess := -max(limit/unusedPart, leastUnused)
	for i := range p.claims {
		if records := p.claims[i].Replica.memory; records != nil {
			excess += max(records.Unused()-unusedEach, 0)
		}
	}
	return max(excess, 0)
}

// lesser returns the lesser of two limits, of which the second may be 0 for none.
func lesser(limit, other int64) int64 { return min(limit, cmp.Or(other, limit)) }

// offerLevel sets the offer of each claim to the size that it is entitled to, and returns the largest.
func (p *Pool) offerLevel(limit, share int64) (level int64) {
	o := &p.options
	lent := limit - limit/poolReserve
	least := min(2*o.MaxItem, limit) // space for the largest item alongside others
	tooSmall := false
	if o.Eviction == None || len(p.claims) == 1 {
		level = limit
	} else {
		level = max(commonLevel(p.claims, lent), share)
		tooSmall = level < least
		level = max(level, least)
	}
	for i := range p.claims {
		p.claims[i].offer = level
	}
	if tooSmall {
		shrinkFullest(p.claims, lent)
	}
	return level
}

// commonLevel returns the cap at which the claims together take total bytes. If they take less without a cap, it
// returns the size to which the largest can grow.
func commonLevel(claims []claim, total int64) int64 {
	slices.SortFunc(claims, func(a, b claim) int { return cmp.Compare(a.usage, b.usage) })
	for i := range len(claims) - 1 {
		level := total / int64(len(claims)-i)
		if claims[i].usage >= level {
			return level
		}
		total -= claims[i].usage
	}
	return total
}

// shrinkFullest lowers some offers until the claims take total bytes. It is for a pool in which single items may be
// larger than a share: a common level would evict all of these at once. Keys are spread evenly, so the replicas
// with the most items have the oldest items.
func shrinkFullest(claims []claim, total int64) {
	excess := -total
	for i := range claims {
		excess += min(claims[i].usage, claims[i].offer)
	}
	slices.SortStableFunc(claims, func(a, b claim) int { return cmp.Compare(b.items, a.items) })
	for i := 0; i < len(claims) && excess > 0 && claims[i].items > 0; i++ {
		c := &claims[i]
		size := min(c.usage, c.offer)
		// A quarter of a replica that has just got a large item may be more than all of its older items.
		cut := min(excess, size/4, total/int64(len(claims))/4)
		c.offer = size - cut
		excess -= max(cut, size/c.items) // the replica evicts at least one item
	}
}

// Offer returns the limit that the replica's [Pool] would give it, considering only the memory of this controller;
// 0 means no limit. The other replicas of the shard need it, as they decide evictions, too.
func (r *Replica) Offer() int64 { return r.offer.Load() }
