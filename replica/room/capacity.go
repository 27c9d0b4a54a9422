package room

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

const (
	// The capacity is never lowered below 1/boundFloor of the servers' memory, nor below
	// leastBound bytes. The smallest replica sets the size of its shard, so a single flooded server would otherwise
	// empty the cluster.
	boundFloor = 8
	leastBound = 1 << 20
	// At the time t after it was lowered, a capacity has grown by the factor exp((t/regrowth)²): by 1.5 % after 16 s,
	// and by a quarter after a minute. So it stays near a limit that is real, and soon leaves one that has gone. It
	// ends after regrowthEnd.
	regrowth    = 128 * time.Second
	regrowthEnd = 4 * regrowth
	// Servers keep evicting if they have had no room in lossySeconds different seconds, each within lossPause of the next.
	lossPause    = time.Minute
	lossySeconds = 3
)

// Capacity is what the cache servers of a backend hold: what they report, or less if they have dropped records. They may
// be shared with other programs, or be behind a proxy that reports nothing. The replicas that use the same servers
// share one Capacity, as the records of one displace those of another. The zero value is ready for use.
type Capacity struct {
	Inherited Inheritance
	warned    atomic.Bool // of fixed pages

	mu         sync.Mutex // guards the rest, and the share of each bound
	members    []*Account
	reported   int64 // this and the next four are as in [kvadapter.Measurement]
	memory     int64
	hasRoom    bool
	fixedPages bool
	evictions  int64
	starved    bool  // the servers have evicted, and have had room for other sizes ever since
	losses     int   // the seconds with a call of lower, since the last pause of lossPause
	lowered    int64 // the capacity at loweredAt
	loweredAt  time.Time
}

// bound is a replica's part of a Capacity.
type bound struct {
	of       *Capacity
	share    float64
	peers    int64         // see Account.SetPeersSize; guarded like share
	bytes    atomic.Int64  // 0 means no bound
	exceeded chan struct{} // see Account.Overfull
	queued   func() int64  // see Capacity.Join
}

// Join makes the bound of an Account follow the capacity until leave is called. queued returns the bytes of its items
// that the servers have yet to store.
func (c *Capacity) Join(a *Account, queued func() int64) (leave func()) {
	a.bound.queued = queued
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members = append(c.members, a)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.members = slices.DeleteFunc(c.members, func(member *Account) bool { return member == a })
	}
}

// Servers returns the Capacity that the Account shares with others.
func (a *Account) Servers() *Capacity { return a.bound.of }

// SetServersShare sets the replica's fraction of that Capacity.
func (a *Account) SetServersShare(share float64) {
	c := a.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	a.bound.share = share
	c.updateLocked(a)
}

// ServersSize returns the capacity that the cache servers report, in bytes; 0 if it is unknown.
func (a *Account) ServersSize() int64 {
	c := a.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.reported
}

// SetPeersSize sets the smallest ServersSize of the other replicas of the shard, or 0. It bounds a replica without eviction.
func (a *Account) SetPeersSize(bytes int64) {
	c := a.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	a.bound.peers = bytes
	c.updateLocked(a)
}

// UsedShare returns the fraction of the whole capacity of cache servers that the items take; 0 if they have none.
func (a *Account) UsedShare() float64 {
	size := a.ServersSize()
	if size == 0 {
		return 0
	}
	return float64(a.index.BackendBytes()) / float64(size)
}

// ServersCapacity returns the bytes that the cache servers hold for all replicas together. It is 0 if there are none, if
// their size is unknown, or if they evict in place of this replica.
func (a *Account) ServersCapacity() int64 {
	c := a.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.yieldsLocked() && a.evicts() {
		return 0
	}
	return c.reported
}

// Measured follows the size of the servers. Call it regularly, so that a lowered capacity grows.
func (c *Capacity) Measured(m kvadapter.Measurement) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.Capacity > 0 {
		c.Inherited.measured.Do(func() { c.Inherited.Bytes.Store(m.Used) })
	}
	c.starved = m.HasRoom && (c.starved || m.Evictions > c.evictions)
	c.hasRoom, c.fixedPages, c.evictions = m.HasRoom, m.FixedPages, max(m.Evictions, c.evictions)
	// A new server makes no room in the others until records have moved to it.
	if !m.Moving || m.Capacity < c.reported || c.reported == 0 {
		c.reported, c.memory = m.Capacity, m.Memory
	}
	c.updateLocked(c.members...)
}

// Lower lowers the capacity because the servers had no room for missing bytes. One call takes at most half. first reports
// that it was not lowered before.
func (c *Capacity) Lower(missing int64) (first bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.loweredAt) > lossPause {
		c.losses = 0
	}
	if time.Now().Unix() != c.loweredAt.Unix() { // all shards report the same loss
		c.losses++
	}
	if c.yieldsLocked() {
		c.lowered, c.loweredAt = c.reported, time.Now()
		return false
	}
	usage, inUse := c.usageLocked()
	current := c.currentLocked()
	floor := max(c.memory/boundFloor, leastBound)
	if c.hasRoom {
		// memcached has yet to move pages to another size, or items to its disk. Evicting helps
		// little until it has, and would go on until the cache is empty.
		floor = max(floor, min(c.reported/4*3, current))
	}
	held := max(1-float64(missing)/float64(max(usage, 1)), 0.5)
	c.lowered = max(int64(held*float64(lesser(inUse, current))), floor)
	c.loweredAt = time.Now()
	c.updateLocked(c.members...)
	return current == c.reported
}

// yieldsLocked reports whether eviction is left to the servers. If they move no pages, the items that the policy chooses
// may free nothing for the size that is needed, and it would empty the cache. But the servers would also evict the items
// of a member without eviction, so beside such a member the policy goes on until it has proved useless.
func (c *Capacity) yieldsLocked() bool {
	lasting := func(a *Account) bool { return !a.evicts() }
	return c.fixedPages && (c.starved || !slices.ContainsFunc(c.members, lasting))
}

// FixedPagesAdvice is the cause and the remedy if servers evict because their pages are fixed.
const FixedPagesAdvice = "memcached moves no pages between sizes: start it without -o no_modern, or with -o slab_reassign,slab_automove=1"

// ServersEvicting returns the likely cause and the remedy if cache servers keep evicting or refusing records by
// themselves. Otherwise it returns "".
func (a *Account) ServersEvicting() string {
	c := a.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.losses < lossySeconds || time.Since(c.loweredAt) > lossPause:
		return ""
	case c.fixedPages:
		return FixedPagesAdvice
	case c.reported == 0:
		return "their size is unknown: list the servers in backend without a proxy"
	case c.hasRoom:
		return "memcached does not move its pages, or write to extstore, fast enough: give it more memory"
	}
	return "other programs fill them, or they are too small for items of so many sizes: give attune larger servers of its own"
}

// usageLocked returns the bytes of the members that evict, and the capacity at which they would begin to.
func (c *Capacity) usageLocked() (usage, capacity int64) {
	var shares float64
	for _, a := range c.members {
		if a.evicts() {
			usage += a.index.BackendBytes()
			shares += a.bound.share * a.owned()
		}
	}
	if shares == 0 {
		return 0, 0
	}
	return usage, int64(float64(usage) / min(shares, 1))
}

// Reset undoes lower, as the servers have room again.
func (c *Capacity) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loweredAt = time.Time{}
	c.updateLocked(c.members...)
}

// Current returns the capacity in bytes, as lowered; 0 means that none is known, or that the servers are to evict.
func (c *Capacity) Current() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.currentLocked()
}

// currentLocked returns the capacity in bytes; 0 means that none is known, or that the servers are to evict.
func (c *Capacity) currentLocked() int64 {
	if c.yieldsLocked() {
		return 0
	}
	since := time.Since(c.loweredAt)
	if since >= regrowthEnd {
		return c.reported
	}
	t := float64(since) / float64(regrowth)
	grown := min(float64(c.lowered)*math.Exp(t*t), 1<<50)
	return lesser(int64(grown), c.reported)
}

// updateLocked sets the bounds of replicas. One without eviction keeps its bound: a lower one would only reject writes.
func (c *Capacity) updateLocked(replicas ...*Account) {
	current := c.currentLocked()
	for _, a := range replicas {
		capacity := current
		if !a.evicts() {
			capacity = cmp.Or(lesser(c.reported, a.bound.peers), a.bound.peers)
		}
		a.bound.bytes.Store(int64(math.Ceil(a.bound.share * float64(capacity))))
		a.checkOverfull()
	}
}

// Inheritance is the part of a Capacity that an earlier cluster may occupy.
type Inheritance struct {
	measured sync.Once    // sets the first value of Bytes
	Bytes    atomic.Int64 // an upper bound; not positive if there is nothing to wait for

	// Claimed is set while a replica measures or sweeps for all members, and during the pause after a sweep.
	Claimed atomic.Bool
}

// OwnBytes returns the cost of the items of all members, the bytes among them that are still queued, and the reported
// capacity.
func (c *Capacity) OwnBytes() (own, queued, capacity int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, a := range c.members {
		own += a.index.BackendBytes()
		queued += a.bound.queued()
	}
	return own, min(queued, own), c.reported
}

// FirstWarning returns true once, so that the replicas do not all log the same warning.
func (c *Capacity) FirstWarning() bool { return !c.warned.Swap(true) }
