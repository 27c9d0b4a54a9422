package hlc

import (
	"slices"
	"time"
)

const (
	// OffsetTurn is the period of an Offset, which is the maximum over the last one to two periods.
	OffsetTurn = 5 * time.Second
	// slewStep is how many milliseconds Correct sets a clock back at most: a twentieth of the
	// half second between two calls.
	slewStep = 25
)

// Offset estimates how far a peer's clock is ahead of a local clock, in milliseconds. The delay of a digest makes the
// offset appear smaller, by seconds on a busy machine, so the largest recent value is the best estimate.
type Offset struct {
	Most  int64
	Known bool
	// latest is the maximum of the current period, which began at turned; earlier is the maximum of the period
	// before.
	latest, earlier int64
	turned          time.Duration
}

// See adds an observation: the time in a digest minus the local time at its arrival.
func (o *Offset) See(by int64, now time.Duration) {
	switch {
	case !o.Known:
		o.Known, o.latest, o.earlier, o.turned = true, by, by, now
	case now-o.turned >= OffsetTurn:
		o.latest, o.earlier, o.turned = by, o.latest, now
	}
	o.latest = max(o.latest, by)
	o.Most = max(o.latest, o.earlier)
}

// Shift corrects the estimate after the clock here has moved by the given milliseconds.
func (o *Offset) Shift(by int64) {
	o.Most, o.latest, o.earlier = o.Most-by, o.latest-by, o.earlier-by
}

// Correction is what [Clock.Correct] did, in milliseconds.
type Correction struct {
	Stepped int64 // the immediate change; positive is forward
	Skew    int64 // how far the median of all clocks was ahead after that step
	Slewed  int64 // the gradual change towards the median; never positive
}

// Correct moves the clock to the median of all clocks, given the offsets of the peers. It steps forward at once, and
// slews back slowly. A clock that appears to be behind really is, for example after its machine was suspended,
// because delayed digests only make the peers' clocks appear slower.
//
// A clock that is ahead by more than maxSkew becomes [Clock.Skewed], unless it can be stepped back. That is possible
// if the step undoes an earlier forward step, or if the wall clock agrees with the median and no version is from the
// interval that is skipped.
//
// Correct must not be called concurrently.
func (c *Clock) Correct(offsets []int64, maxSkew time.Duration) (did Correction) {
	c.remember(offsets)
	median, most := c.median(offsets, maxSkew), maxSkew.Milliseconds()
	before := c.offset.Load()
	if c.Fault() == 0 {
		c.ignored.Store(0)
	}
	switch fault := c.fault(); {
	case fault < 0 && -fault.Milliseconds() < 2*median:
		c.ignored.Store(int64(fault))
		did.Stepped = -fault.Milliseconds()
	case median > 0:
		did.Stepped = median
		c.offset.Add(did.Stepped)
	case median < -most && c.forward > 0:
		did.Stepped = -min(c.forward, -median)
		c.offset.Add(did.Stepped)
	case c.wallWasSetBack(median, maxSkew) && c.newest() <= c.Now()+median+most:
		did.Stepped = median
		c.offset.Add(did.Stepped)
	}
	if moved := c.offset.Load() - before; abs(moved) > most { // ignoring a fault leaves no step to undo
		c.forward = max(c.forward+moved, 0)
	}
	did.Skew = median - did.Stepped
	c.skewed.Store(abs(did.Skew) > most)
	// A delayed digest makes the peer's clock appear to be behind. If every clock followed that, all would run slow,
	// so small differences are ignored.
	if band := most / 10; !c.Skewed() && did.Skew < -band {
		did.Slewed = max(did.Skew+band, -slewStep)
		c.offset.Add(did.Slewed)
	}
	c.agree(offsets, did.Stepped+did.Slewed, maxSkew)
	return did
}

// remember keeps the offsets for LastOffsets.
func (c *Clock) remember(offsets []int64) {
	own := c.Now() - c.Steady()
	c.leads = c.leads[:0]
	for _, offset := range offsets {
		c.leads = append(c.leads, own+offset)
	}
}

// LastOffsets returns the offsets of the last call of Correct, adjusted to the present, if this clock is ahead of one
// of those peers by more than maxSkew; otherwise nil. So a skewed clock stays skewed while its member is partitioned.
// It must not be called concurrently with Correct.
func (c *Clock) LastOffsets(maxSkew time.Duration) (offsets []int64) {
	own := c.Now() - c.Steady()
	if len(c.leads) == 0 || slices.Min(c.leads)-own >= -maxSkew.Milliseconds() {
		return nil
	}
	for _, lead := range c.leads {
		offsets = append(offsets, lead-own)
	}
	return offsets
}

// wallWasSetBack reports whether a clock at that offset is more than maxSkew behind this one, and the
// wall clock agrees with it. An injected fault stands for a wall clock that is still wrong.
func (c *Clock) wallWasSetBack(offset int64, maxSkew time.Duration) bool {
	most, wall := maxSkew.Milliseconds(), c.Wall()-c.Now()
	return offset < -most && wall < -most && abs(wall-offset) <= most && c.Fault() == 0
}

// median returns the median of the offsets and this clock's own offset, 0. Of two middle values it picks the one
// nearer to this clock, unless the wall clock agrees with the other. So in a cluster of two, the wall clock decides.
func (c *Clock) median(offsets []int64, maxSkew time.Duration) int64 {
	all := append([]int64{0}, offsets...)
	slices.Sort(all)
	low, high := all[(len(all)-1)/2], all[len(all)/2]
	if c.wallWasSetBack(low, maxSkew) {
		return low
	}
	if wall := c.Wall() - c.Now(); abs(high) < abs(low) || (high > 0 && 2*wall > low+high) {
		return high
	}
	return low
}

func abs(n int64) int64 { return max(n, -n) }

// Skewed reports whether the clock is too far from the peers' to issue versions.
func (c *Clock) Skewed() bool { return c.skewed.Load() }

// Corrected is the sum of all corrections, in milliseconds. An injected fault that is ignored does
// not count.
func (c *Clock) Corrected() int64 { return c.offset.Load() }
