package replica

import (
	"cmp"
	"sync/atomic"
	"time"
)

// clock is the times of a replica, in the format of an entry: see since.
type clock struct {
	// start and began are the same instant, so that now is monotonic.
	start time.Time
	began int64

	expiryTime atomic.Uint64 // set by SetTime; 0 if unset
	freed      atomic.Uint64 // the last time passed to Free
}

func (c *clock) init(start time.Time) {
	if start.IsZero() {
		start = time.Now()
	}
	// A whole millisecond, as in the clock of an engine: else its times would be ahead of those that are read here.
	start = start.Add(-time.Duration(start.Nanosecond()) % time.Millisecond)
	c.start, c.began = start, max(start.UnixMilli(), epoch)
}

// now is this replica's own clock, for recency and statistics: an entry's time.
// Responses to clients never depend on it.
func (c *clock) now() uint64 {
	return c.after(time.Since(c.start))
}

func (c *clock) after(d time.Duration) uint64 { return since(c.began + d.Milliseconds()) }

// SetTime sets the current time, in unix milliseconds, if items expire by a clock other than this
// machine's. Without it an expired item would count as evicted.
func (c *clock) SetTime(now int64) { c.expiryTime.Store(since(now)) }

// expiryClock is the time of SetTime, or else now.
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
