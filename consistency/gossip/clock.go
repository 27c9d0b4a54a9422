package gossip

import (
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

const (
	epoch       = 1577836800000 // 2020-01-01 UTC in unix milliseconds
	nodeBits    = 10
	counterBits = 12
	timeShift   = nodeBits + counterBits
)

// versionAt is the smallest version that a clock showing unix milliseconds ms
// issues; millis is the opposite.
func versionAt(ms int64) attune.Version { return attune.Version(max(ms-epoch, 0)) << timeShift }

func millis(v attune.Version) int64 { return int64(v>>timeShift) + epoch }

// clock is a hybrid logical clock (Kulkarni et al., 2014, "Logical Physical Clocks").
// Its physical part is the wall clock at start, plus the monotonic time since, plus an
// offset. A step of the wall clock does not affect it, so it does not skip a TTL.
// Slewing sets it back by at most slewStep at a time; versions never decrease. It is
// stepped forward when it lags behind the peers, as after a suspension of the machine,
// which stops monotonic time. (An injected fault steps it, too, to simulate a clock that
// goes wrong after start.) As in memcached, a wall clock that was ahead at start stays
// ahead here; it is not corrected unless two peers contradict it. An unset wall clock
// counts from 2020.
type clock struct {
	mono  func() time.Duration // since some moment
	began int64                // unix milliseconds at that moment, of which they are a whole number
	node  uint64               // ten bits that identify this clock
	wrong func() time.Duration // offset of an injected fault
	wall  func() int64         // the machine's clock, which may have been set since
	// ignored is an injected offset that was already corrected: when the fault ends, the
	// clock must not be wrong the other way.
	ignored atomic.Int64
	// offset is the total correction, in milliseconds.
	offset atomic.Int64
	// last is the newest version issued or observed, without the node: milliseconds
	// since 2020 and the counter. A counter that overflows carries into the
	// milliseconds, so more than 4096 versions in one run ahead of time.
	last atomic.Uint64
}

// newClock makes a clock for a node that shows unix milliseconds wall when mono is
// zero.
func newClock(node uint64, wall int64, mono func() time.Duration) *clock {
	c := &clock{
		mono: mono, began: max(wall, epoch), node: node & (1<<nodeBits - 1),
		wrong: func() time.Duration { return 0 },
	}
	c.wall = c.now
	return c
}

// clockFrom makes one that begins at start.
func clockFrom(node uint64, start time.Time) *clock {
	start = start.Add(-time.Duration(start.Nanosecond()) % time.Millisecond) // see began
	c := newClock(node, start.UnixMilli(), func() time.Duration { return time.Since(start) })
	c.wall = func() int64 { return time.Now().UnixMilli() }
	return c
}

// now is unix milliseconds.
func (c *clock) now() int64 { return c.at(c.mono()) }

// at converts mono to unix milliseconds.
func (c *clock) at(mono time.Duration) int64 {
	return c.began + mono.Milliseconds() + c.offset.Load() + c.fault().Milliseconds()
}

// fault is the injected offset, unless that is ignored.
func (c *clock) fault() time.Duration {
	if d := c.wrong(); d != time.Duration(c.ignored.Load()) {
		return d
	}
	return 0
}

// next issues a version newer than every one before, than prior, and not older
// than now.
func (c *clock) next(now int64, prior attune.Version) attune.Version {
	if prior == attune.AnyVersion {
		prior = 0
	}
	return c.issue(uint64(versionAt(now))>>nodeBits, prior)
}

// stamp is next for the moment mono, to a quarter of a microsecond: the counter begins at
// the fraction of the millisecond. So of two writes at two controllers, one after the
// other, the later one has the newer version, as far as the clocks agree.
func (c *clock) stamp(mono time.Duration, prior attune.Version) attune.Version {
	fraction := uint64(mono%time.Millisecond) << counterBits / uint64(time.Millisecond)
	return c.issue(uint64(versionAt(c.at(mono)))>>nodeBits+fraction, prior)
}

func (c *clock) issue(v uint64, prior attune.Version) attune.Version {
	v = c.raise(max(v, uint64(prior)>>nodeBits+1), 1)
	return attune.Version(v<<nodeBits | c.node)
}

// observe makes all future versions newer than v.
func (c *clock) observe(v attune.Version) { c.raise(uint64(v)>>nodeBits, 0) }

// reached reports whether a version as new as v was issued or observed: to observe it
// again changes nothing.
func (c *clock) reached(v attune.Version) bool { return uint64(v)>>nodeBits <= c.last.Load() }

// raise lifts last to at least v, and by at least step.
func (c *clock) raise(v, step uint64) uint64 {
	for {
		last := c.last.Load()
		to := max(v, last+step)
		if to == last || c.last.CompareAndSwap(last, to) {
			return to
		}
	}
}
