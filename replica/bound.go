package replica

import (
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/kvadapter"
)

const (
	// A lowered bound is 1/boundMargin below what the servers have held.
	boundMargin = 64
	// The bounds of all shards together are never lowered below 1/boundFloor of the servers' memory, nor below
	// leastBound bytes. The smallest replica sets the size of its shard, so a single flooded server would otherwise
	// empty the cluster.
	boundFloor = 8
	leastBound = 1 << 20
	// At the time t after it was lowered, a bound has grown by the factor exp((t/regrowth)²): by 1.5 % after 16 s,
	// and by a quarter after a minute. So it stays near a limit that is real, and soon leaves one that has gone. It
	// ends after regrowthEnd.
	regrowth    = 128 * time.Second
	regrowthEnd = 4 * regrowth
)

// bound is the capacity that a replica has in cache servers: its share of what they report, or less if they have lost
// records. They may be shared with other programs, or be behind a proxy that reports nothing.
type bound struct {
	bytes    atomic.Int64  // the current bound; 0 means none
	most     atomic.Int64  // the bound if it were not lowered
	exceeded chan struct{} // see Replica.Overfull

	mu         sync.Mutex // guards the rest
	share      float64
	capacity   int64 // of all servers, as in [kvadapter.Measurement]
	memory     int64
	freeChunks bool
	lowered    int64 // the bound at loweredAt
	loweredAt  time.Time
}

func (b *bound) setShare(share float64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.share = share
	b.updateLocked()
}

// measured follows the size of the servers. Call it regularly, so that a lowered bound grows.
func (b *bound) measured(m kvadapter.Measurement) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.freeChunks = m.FreeChunks
	// A new server makes no room in the others until records have moved to it.
	if !m.Moving || m.Capacity < b.capacity || b.capacity == 0 {
		b.capacity, b.memory = m.Capacity, m.Memory
	}
	b.updateLocked()
}

// lower lowers the bound because the servers had no room for lost bytes out of usage. One call takes at most half.
func (b *bound) lower(usage, lost int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	held := max(usage-lost, usage/2)
	floor := max(int64(b.share*float64(max(b.memory/boundFloor, leastBound))), 1) // 0 would be no bound
	if b.freeChunks {
		// The sizes of the items have changed, and memcached has yet to move pages. Evicting items of all sizes helps
		// little until it has, and would go on until the cache is empty.
		floor = max(floor, min(b.most.Load()/4*3, b.bytes.Load()))
	}
	b.lowered, b.loweredAt = max(held-held/boundMargin, floor), time.Now()
	b.updateLocked()
}

// reset undoes lower, as the servers have room again.
func (b *bound) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.loweredAt = time.Time{}
	b.updateLocked()
}

func (b *bound) updateLocked() {
	bytes := int64(b.share * float64(b.capacity))
	b.most.Store(bytes)
	if since := time.Since(b.loweredAt); since < regrowthEnd {
		t := float64(since) / float64(regrowth)
		grown := min(float64(b.lowered)*math.Exp(t*t), 1<<60)
		bytes = lesser(int64(grown), bytes)
	}
	b.bytes.Store(bytes)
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
