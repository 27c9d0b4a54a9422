package replica

import (
	"cmp"
	"context"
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
	// Servers keep evicting if they have had no room in lossyAudits different seconds, each within lossPause of the next.
	lossPause = time.Minute
)

// Capacity is what the cache servers of a backend hold: what they report, or less if they have lost records. They may
// be shared with other programs, or be behind a proxy that reports nothing. The replicas that use the same servers
// share one Capacity, as the records of one displace those of another. The zero value is ready for use.
type Capacity struct {
	inherited inheritance
	warned    atomic.Bool // of fixed pages

	mu         sync.Mutex // guards the rest, and the share of each bound
	members    []*Replica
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
	peers    int64         // see Replica.SetPeersSize; guarded like share
	bytes    atomic.Int64  // 0 means no bound
	exceeded chan struct{} // see Replica.Overfull
	// These request a sweep for inherited records, before and after the servers run out of room. Each has capacity 1.
	needsRoom, overflowed chan struct{}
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

// ServersCapacity returns the bytes that the cache servers hold for all replicas together. It is 0 if there are none, if
// their size is unknown, or if they evict in place of this replica.
func (r *Replica) ServersCapacity() int64 {
	c := r.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.yieldsLocked() && r.Eviction() != None {
		return 0
	}
	return c.reported
}

// measured follows the size of the servers. Call it regularly, so that a lowered capacity grows.
func (c *Capacity) measured(m kvadapter.Measurement) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.Capacity > 0 {
		c.inherited.measured.Do(func() { c.inherited.bytes.Store(m.Used) })
	}
	c.starved = m.HasRoom && (c.starved || m.Evictions > c.evictions)
	c.hasRoom, c.fixedPages, c.evictions = m.HasRoom, m.FixedPages, max(m.Evictions, c.evictions)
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
	held := max(1-float64(lost)/float64(max(usage, 1)), 0.5)
	c.lowered = max(int64(held*float64(lesser(inUse, current))), floor)
	c.loweredAt = time.Now()
	c.updateLocked(c.members...)
	return current == c.reported
}

// yieldsLocked reports whether eviction is left to the servers. If they move no pages, the items that the policy chooses
// may free nothing for the size that is needed, and it would empty the cache. But the servers would also evict the items
// of a member without eviction, so beside such a member the policy goes on until it has proved useless.
func (c *Capacity) yieldsLocked() bool {
	lasting := func(r *Replica) bool { return r.Eviction() == None }
	return c.fixedPages && (c.starved || !slices.ContainsFunc(c.members, lasting))
}

// watchFixedPages is called before a batch of writes. Each eviction may be in vain until the replicas notice that servers
// with fixed pages evict, so it does not leave that to the next poll.
func (r *Replica) watchFixedPages(ctx context.Context) {
	if !r.servers.Measured().FixedPages || r.bound.of.current() == 0 {
		return
	}
	if _, down := r.auditor.outlook(); down == nil { // a server that hangs must not delay the writes to the others
		m, _ := r.servers.Measure(ctx, pollEvery/16) // the poll reports errors
		r.bound.of.measured(m)
	}
}

const fixedPagesAdvice = "memcached moves no pages between sizes: start it without -o no_modern, or with -o slab_reassign,slab_automove=1"

// ServersEvicting returns the likely cause and the remedy if cache servers keep evicting or refusing records by
// themselves. Otherwise it returns "".
func (r *Replica) ServersEvicting() string {
	c := r.bound.of
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.losses < lossyAudits || time.Since(c.loweredAt) > lossPause:
		return ""
	case c.fixedPages:
		return fixedPagesAdvice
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
	for _, r := range c.members {
		if r.Eviction() != None {
			usage += r.Index.BackendBytes()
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
func (c *Capacity) updateLocked(replicas ...*Replica) {
	current := c.currentLocked()
	for _, r := range replicas {
		capacity := current
		if r.Eviction() == None {
			capacity = cmp.Or(lesser(c.reported, r.bound.peers), r.bound.peers)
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
