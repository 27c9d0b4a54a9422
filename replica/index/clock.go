package index

import (
	"cmp"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

// Clock provides the times of a replica, in the format of an entry: see [Time].
type Clock struct {
	// start and began are the same instant, so that now is monotonic.
	start time.Time
	began int64

	expiryTime atomic.Uint64 // set by SetTime; 0 if unset
	setAt      atomic.Uint64 // when expiryTime last changed, by this replica's own clock
	freed      atomic.Uint64 // see Freed
	resumed    atomic.Uint64 // the version of ResumeAfter
	lateTime   atomic.Uint64 // the newest time that SetTime has received more than lateAfter too late
}

// lateAfter is the smallest margin by which a cache server keeps a record beyond its item's expiry, in milliseconds.
const lateAfter = 1 << 10

func (c *Clock) init(start time.Time) {
	if start.IsZero() {
		start = time.Now()
	}
	// Round down to a whole millisecond, as the clock of an engine does. Otherwise the engine's times would be
	// ahead of the times read here.
	start = start.Add(-time.Duration(start.Nanosecond()) % time.Millisecond)
	c.start, c.began = start, max(start.UnixMilli(), Epoch)
}

// Now returns the time of this replica's own clock, in the format of an entry, for recency and statistics.
// Responses to clients never depend on it.
func (c *Clock) Now() uint64 {
	return c.After(time.Since(c.start))
}

// After returns the time d after the start, in the format of an entry.
func (c *Clock) After(d time.Duration) uint64 { return Time(c.began + d.Milliseconds()) }

// SetTime sets the current time, in unix milliseconds, if items expire by a clock other than this
// machine's. Without it an expired item would count as evicted.
func (c *Clock) SetTime(now int64) {
	t, previous := Time(now), c.expiryTime.Load()
	if t == previous {
		return
	}
	// An entry that has waited for a quorum sets Extrapolated back, although the clocks of cache servers have gone on.
	at := c.Now()
	if previous != 0 && previous+at > t+c.setAt.Load()+lateAfter {
		c.lateTime.Store(t)
	}
	c.setAt.Store(at)
	c.expiryTime.Store(t)
}

// Extrapolated returns reached, plus the time for which the clock of SetTime has stood still, as it does without a quorum.
func (c *Clock) Extrapolated() uint64 {
	reached := c.Reached()
	if setAt := c.setAt.Load(); setAt != 0 {
		return reached + c.Now() - setAt
	}
	return reached
}

// ResumeAfter records that the clock of SetTime may have lost time since the versions up to v were written, as it does
// while all controllers are down.
func (c *Clock) ResumeAfter(v attune.Version) { c.resumed.Store(uint64(v)) }

// MayHaveOutlived reports whether e was written before the clock of SetTime lost time, and has expired by the clock of
// this machine. A cache server may then have expired its record.
func (c *Clock) MayHaveOutlived(e *Entry) bool {
	lostTime := uint64(e.Version()) <= c.resumed.Load() || TimeOf(e.Version()) < c.lateTime.Load()
	return lostTime && e.Expired(c.Now())
}

// ExpiryClock returns the time set by SetTime, or now if none was set.
func (c *Clock) ExpiryClock(now uint64) uint64 { return cmp.Or(c.expiryTime.Load(), now) }

// Expired reports whether e has expired, for statistics and eviction.
func (c *Clock) Expired(e *Entry, now uint64) bool { return e.Expired(c.ExpiryClock(now)) }

// Reached is the latest known time of the clock that items expire by.
func (c *Clock) Reached() uint64 {
	if known := max(c.expiryTime.Load(), c.freed.Load()); known != 0 {
		return known
	}
	return c.Now()
}

// At converts a reading of this machine's clock.
func (c *Clock) At(t time.Time) uint64 { return c.After(t.Sub(c.start)) }

// Elapsed returns the time since the start.
func (c *Clock) Elapsed() time.Duration { return time.Since(c.start) }

// EngineTime returns the time of SetTime; 0 if it was never set.
func (c *Clock) EngineTime() uint64 { return c.expiryTime.Load() }

// Freed returns the time up to which the bytes of expired items may be freed.
func (c *Clock) Freed() uint64 { return c.freed.Load() }

// FreeUpTo sets Freed. It may go backwards, as a clock that was ahead can be set back.
func (c *Clock) FreeUpTo(at uint64) { c.freed.Store(at) }
