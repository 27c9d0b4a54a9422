package collect

import (
	"time"

	"go.uber.org/zap"
)

// At the usual pace a tombstone lasts ten to twenty seconds. A cache that evicts or deletes quickly would then have more
// tombstones than items. So once they fill half of their share of the memory, they are under pressure: the next
// agreement begins at once, its horizon is as recent as the clocks allow, and the pass is quick. Tombstones that exceed
// their share all the same, as while a member is absent, count against the memory limit. Beyond their part of that they
// overflow, and writes are slowed down.
//
// A recent horizon is as safe for the members of the agreement as an old one. The usual age is a margin for versions
// that come from elsewhere: from an expelled member, and from an old fleet. So it stays while there may be such versions.

const (
	// urgentSpeedup is how many times more often than usual an agreement is tried under pressure.
	urgentSpeedup = 50
	// keepAgeFor is how long [Collector.KeepAge] lasts.
	keepAgeFor = time.Minute
	// refusedIntervals is for how many intervals no recent horizon is proposed after one was refused. It exceeds 1, or
	// the next regular agreement would be refused again.
	refusedIntervals = 6
)

// pressure is the state that decides when an agreement is urgent.
type pressure struct {
	overflows bool          // see Collector.Overflows
	warnAfter time.Duration // no overflow is logged earlier
	agreed    int64         // Collector.removals at the last successful agreement
	notBefore time.Duration // no urgent agreement begins earlier
	// Until keepAgeUntil, this member neither proposes nor accepts a recent horizon.
	keepAgeUntil time.Duration
}

// KeepAge keeps the horizon at least MaxSkew old for the next minute, because this member issues old versions.
func (c *Collector) KeepAge(now time.Duration) { c.pressure.keepAgeUntil = now + keepAgeFor }

// chargeTombstones makes the tombstones beyond their share count against the memory limit.
func (c *Collector) chargeTombstones(now time.Duration) {
	if c.Share == 0 {
		return
	}
	p := &c.pressure
	p.overflows = !c.state.Replica.Room.ChargeTombstones(c.Share)
	if p.overflows && now >= p.warnAfter {
		p.warnAfter = now + warnEvery
		c.state.Log.Warn("writes are slowed down until tombstones are collected, as these have used up their part of memory-limit",
			zap.Int64("tombstones", c.state.Replica.Index.Tombstones()))
	}
}

// Overflows reports whether the tombstones exceed their share and the part of the memory limit that they may take.
// Writes should wait then, as each may add one.
func (c *Collector) Overflows() bool { return c.pressure.overflows }

// tooMany reports whether tombstones must be collected, even if that harms an absent member.
func (c *Collector) tooMany() bool {
	return c.pressure.overflows || c.state.Replica.Index.Tombstones() > c.MaxTombstones
}

// presses reports whether a number of tombstones fills half of the share.
func (c *Collector) presses(tombstones int64) bool {
	return c.Share > 0 && 2*tombstones >= c.Share
}

func (c *Collector) underPressure() bool { return c.presses(c.state.Replica.Index.Tombstones()) }

// removals returns how many tombstones this member has had, not counting those that a write has replaced.
func (c *Collector) removals() int64 {
	return c.state.Replica.Index.Tombstones() + int64(c.stats.Collected)
}

// urgent reports whether this member should begin an agreement now, ahead of its time. Each needs a pass over the whole
// index, so it is urgent only if enough tombstones were added since the last one.
func (c *Collector) urgent(now time.Duration) bool {
	if now < c.pressure.notBefore || !c.underPressure() || !c.presses(c.removals()-c.pressure.agreed) {
		return false
	}
	agreeing := c.run != nil && c.run.step != StepCommit
	return !agreeing && !c.collecting() && c.coordinator() == c.state.ID
}

// wantsRecentHorizon reports whether the coordinator should propose a horizon without the usual age.
func (c *Collector) wantsRecentHorizon(now time.Duration) bool {
	return c.underPressure() && now >= c.pressure.keepAgeUntil
}

// slowestClock returns a time that the clocks of this member and of all its neighbours have reached, in unix
// milliseconds.
func (c *Collector) slowestClock() int64 {
	slowest := c.state.Clock.Now()
	for _, p := range c.peers.Near {
		slowest = min(slowest, p.Time)
	}
	return slowest
}

// latestHorizon returns the time of the newest horizon that this member accepts, in unix milliseconds. A horizon
// beyond its clock would set that clock forward, and make items expire early.
func (c *Collector) latestHorizon(now time.Duration) int64 {
	if now < c.pressure.keepAgeUntil {
		return c.state.Clock.Now() - c.state.MaxSkew.Milliseconds()
	}
	return c.state.Clock.Now()
}

// horizonRefused makes the agreements of the next intervals use the usual age. A member that issues old versions refuses
// all recent horizons.
func (c *Collector) horizonRefused(now time.Duration) {
	c.pressure.keepAgeUntil = max(c.pressure.keepAgeUntil, now+refusedIntervals*c.interval())
}
