package collect

import (
	"time"

	"github.com/attunekv/attune"
)

const (
	// sliceEntries is how many index entries a pass visits at a time. Writes wait meanwhile.
	sliceEntries = 4096
	// passTicks is how many ticks a pass takes, if it drops fewer than passDrops entries per tick.
	passTicks = 128
	passDrops = 2 * sliceEntries
	// urgentTicks is how many ticks a pass takes under pressure, if tickEntries allows. All members make it at the
	// same time, so a quicker one would take the CPU from replication for too long.
	urgentTicks = 8
	// urgentEntries is how many entries such a pass visits in a tick at least. That takes some milliseconds.
	urgentEntries = 16 * sliceEntries
	// tickEntries is how many entries any pass visits in a tick at most. A member whose ticks take long counts as absent.
	tickEntries = 256 * sliceEntries
	// resweepEvery is the minimum interval between the extra passes that a difference between members triggers.
	resweepEvery = 10 * time.Second
)

// pass is a scan of the index that drops the tombstones up to a horizon, a part of it in each tick.
type pass struct {
	horizon attune.Version // of the current or last pass
	upTo    attune.Version // the newest version that it drops: horizon, unless this member sheds tombstones
	running bool
	urgent  bool          // there was pressure during this pass
	entries int           // the size of the index at its beginning
	visited int           // how many entries it has visited in this tick
	dropped uint64        // how many of them it has dropped
	ended   time.Duration // when the last pass ended
}

// continuePass begins a pass if an agreement or a reconciliation has moved the horizon, and begins the work of a tick.
func (c *Collector) continuePass(now time.Duration) {
	p := &c.pass
	if horizon := c.state.Replica.Index.Collected(); horizon != p.horizon {
		c.beginPass(horizon)
		if c.promise != nil && c.promise.horizon <= horizon {
			c.release()
		}
	}
	p.urgent = p.running && (p.urgent || c.underPressure())
	p.visited, p.dropped = 0, 0
	c.DropSlice(now)
}

// beginPass begins a pass that drops the tombstones up to a version.
func (c *Collector) beginPass(upTo attune.Version) {
	r := c.state.Replica
	c.pass = pass{horizon: r.Index.Collected(), upTo: upTo, running: true, entries: r.Len() + int(r.Index.Tombstones()), ended: c.pass.ended}
}

// DropSlice visits the next slice of the index, if a pass has work left in this tick, and reports whether it did. The
// caller can let writes run between the calls.
func (c *Collector) DropSlice(now time.Duration) (visited bool) {
	p := &c.pass
	if !p.running || p.tickIsDone() {
		return false
	}
	dropped, done := c.state.Collect(p.upTo, sliceEntries)
	c.stats.Collected += dropped
	p.visited += sliceEntries
	p.dropped += dropped
	if done {
		p.running, p.ended = false, now
	}
	return true
}

func (p *pass) tickIsDone() bool {
	if p.visited >= tickEntries {
		return true
	}
	if p.urgent {
		return p.visited > max(p.entries/urgentTicks, urgentEntries)
	}
	return p.visited > p.entries/passTicks || p.dropped >= passDrops
}

// resweep begins another pass with the same horizon.
func (c *Collector) resweep() {
	if c.pass.horizon != 0 && !c.pass.running {
		c.state.Collect(0, 0) // a different horizon resets the position of the last pass
		c.pass.upTo, c.pass.running = c.pass.horizon, true
	}
}
