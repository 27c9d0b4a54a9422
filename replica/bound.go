package replica

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

const (
	// A lowered capacity is 1/boundMargin below what the servers have held.
	boundMargin = 64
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
)

// Capacity is what the cache servers of a backend hold: what they report, or less if they have lost records. They may
// be shared with other programs, or be behind a proxy that reports nothing. The replicas that use the same servers
// share one Capacity, as the records of one displace those of another. The zero value is ready for use.
type Capacity struct {
	mu        sync.Mutex // guards the rest, and the share of each bound
	members   []*Replica
	reported  int64 // this and the next two are as in [kvadapter.Measurement]
	memory    int64
	hasRoom   bool
	lowered   int64 // the capacity at loweredAt
	loweredAt time.Time
}

// bound is a replica's part of a Capacity.
type bound struct {
	of       *Capacity
	share    float64
	bytes    atomic.Int64  // 0 means no bound
	exceeded chan struct{} // see Replica.Overfull
}

// join makes the bound of r follow the capacity until leave is called.
func (c *Capacity) join(r *Replica) (leave func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members = append(c.members, r)
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.members = slices.DeleteFunc(c.members, func(member *Replica) bool { return member == r })
	}
}

func (c *Capacity) setShare(r *Replica, share float64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r.bound.share = share
	c.updateLocked(r)
}

// fraction returns which part of the reported capacity that many bytes are; 0 if none is reported.
func (c *Capacity) fraction(bytes int64) float64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reported == 0 {
		return 0
	}
	return float64(bytes) / float64(c.reported)
}

// measured follows the size of the servers. Call it regularly, so that a lowered capacity grows.
func (c *Capacity) measured(m kvadapter.Measurement) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hasRoom = m.HasRoom
	// A new server makes no room in the others until records have moved to it.
	if !m.Moving || m.Capacity < c.reported || c.reported == 0 {
		c.reported, c.memory = m.Capacity, m.Memory
	}
	c.updateLocked(c.members...)
}

// lower lowers the capacity because the servers had no room for lost bytes. One call takes at most half. first reports
// that it was not lowered before.
func (c *Capacity) lower(lost int64) (first bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	usage, inUse := c.usageLocked()
	current := c.currentLocked()
	floor := max(c.memory/boundFloor, leastBound)
	if c.hasRoom {
		// memcached has yet to move pages to another size, or items to its disk. Evicting helps
		// little until it has, and would go on until the cache is empty.
		floor = max(floor, min(c.reported/4*3, current))
	}
	held := max(1-float64(lost)/float64(max(usage, 1)), 0.5)
	c.lowered = max(int64(held*float64(lesser(inUse, current))), floor)
	c.loweredAt = time.Now()
	c.updateLocked(c.members...)
	return current == c.reported
}

// usageLocked returns the bytes of the members that evict, and the capacity at which they would begin to.
func (c *Capacity) usageLocked() (usage, capacity int64) {
	var shares float64
	for _, r := range c.members {
		if r.Eviction() != None {
			usage += r.backendUsage.Load()
			shares += r.bound.share * r.owned()
		}
	}
	if shares == 0 {
		return 0, 0
	}
	return usage, int64(float64(usage) / min(shares, 1))
}

// reset undoes lower, as the servers have room again.
func (c *Capacity) reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.loweredAt = time.Time{}
	c.updateLocked(c.members...)
}

func (c *Capacity) current() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.currentLocked()
}

// currentLocked returns the capacity in bytes; 0 means that none is known.
func (c *Capacity) currentLocked() int64 {
	since := time.Since(c.loweredAt)
	if since >= regrowthEnd {
		return c.reported
	}
	t := float64(since) / float64(regrowth)
	grown := min(float64(c.lowered)*math.Exp(t*t), 1<<50)
	return lesser(int64(grown), c.reported)
}

// updateLocked sets the bounds of replicas. One without eviction keeps its bound: a lower one would only reject writes.
func (c *Capacity) updateLocked(replicas ...*Replica) {
	current := c.currentLocked()
	for _, r := range replicas {
		capacity := current
		if r.Eviction() == None {
			capacity = c.reported
		}
		r.bound.bytes.Store(int64(math.Ceil(r.bound.share * float64(capacity))))
		r.checkOverfull()
	}
}

// recurrence tells a lack of room from restarts behind a proxy. Full servers lose about as much as is written, again and
// again, though they may lose nothing while no client writes.
type recurrence struct {
	losses int       // how many have recurred, the first included
	at     time.Time // of the last one
	stored int64     // Stats.Stored at that time
}

// note records a loss of that many bytes, and reports whether losses have recurred lossyAudits times.
func (c *recurrence) note(lost int64, st Stats) bool {
	written := (st.Stored - c.stored) * (st.BackendBytes / max(st.Items, 1))
	if lost > 2*written || time.Since(c.at) > time.Minute {
		c.losses = 0
	}
	*c = recurrence{c.losses + 1, time.Now(), st.Stored}
	return c.losses >= lossyAudits
}
