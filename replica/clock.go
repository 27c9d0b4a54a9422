package replica

import (
	"cmp"
	"sync/atomic"
	"time"
)

// clock provides the times of a replica, in the format of an entry: see [entryTime].
type clock struct {
	// start and began are the same instant, so that now is monotonic.
	start time.Time
	began int64

	expiryTime atomic.Uint64 // set by SetTime; 0 if unset
	setAt      atomic.Uint64 // when expiryTime last changed, by this replica's own clock
	freed      atomic.Uint64 // the last time passed to Free
}

func (c *clock) init(start time.Time) {
	if start.IsZero() {
		start = time.Now()
	}
	// Round down to a whole millisecond, as the clock of an engine does. Otherwise the engine's times would be
	// ahead of the times read here.
	start = start.Add(-time.Duration(start.Nanosecond()) % time.Millisecond)
	c.start, c.began = start, max(start.UnixMilli(), epoch)
}

// now returns the time of this replica's own clock, in the format of an entry, for recency and statistics.
// Responses to clients never depend on it.
func (c *clock) now() uint64 {
	return c.after(time.Since(c.start))
}

// after returns the time d after the start, in the format of an entry.
func (c *clock) after(d time.Duration) uint64 { return entryTime(c.began + d.Milliseconds()) }

// SetTime sets the current time, in unix milliseconds, if items expire by a clock other than this
// machine's. Without it an expired item would count as evicted.
func (c *clock) SetTime(now int64) {
	if t := entryTime(now); t != c.expiryTime.Load() {
		c.setAt.Store(c.now())
		c.expiryTime.Store(t)
	}
}

// extrapolated returns reached, plus the time for which the clock of SetTime has stood still, as it does without a quorum.
func (c *clock) extrapolated() uint64 {
	reached := c.reached()
	if setAt := c.setAt.Load(); setAt != 0 {
		return reached + c.now() - setAt
	}
	return reached
}

// expiryClock returns the time set by SetTime, or now if none was set.
func (c *clock) expiryClock(now uint64) uint64 { return cmp.Or(c.expiryTime.Load(), now) }

// expired reports whether e has expired, for statistics and eviction.
func (c *clock) expired(e *entry, now uint64) bool { return e.expired(c.expiryClock(now)) }

// reached is the latest known time of the clock that items expire by.
func (c *clock) reached() uint64 {
	if known := max(c.expiryTime.Load(), c.freed.Load()); known != 0 {
		return known
	}
	return c.now()
}
