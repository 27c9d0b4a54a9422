// Package hlc is the hybrid logical clock of the gossip engine. It issues the versions by which
// the last writer wins, tells the time by which items expire, and follows the clocks of the peers.
package hlc

import (
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

const (
	epoch = 1577836800000 // 2020-01-01 UTC in unix milliseconds
	// NodeBits are the lowest bits of a version, which identify the clock that issued it.
	NodeBits    = 10
	Nodes       = 1 << NodeBits
	counterBits = 12
	timeShift   = NodeBits + counterBits
)

// VersionAt returns the smallest version that a clock issues at the time ms, in unix milliseconds.
func VersionAt(ms int64) attune.Version { return attune.Version(max(ms-epoch, 0)) << timeShift }

// Millis is the time of a version, in unix milliseconds.
func Millis(v attune.Version) int64 { return v.Millis() }

// LastUse has, for each value of the node bits, the newest version that is known to have it; 0 if there is none.
type LastUse [Nodes]attune.Version

// Add records a version.
func (u *LastUse) Add(v attune.Version) { u[v%Nodes] = max(u[v%Nodes], v) }

// Clock is a hybrid logical clock (Kulkarni et al., 2014, "Logical Physical Clocks").
// Its physical part is the wall clock at start, plus the monotonic time since, plus an
// offset. A step of the wall clock does not affect it, so it does not skip a TTL.
// Slewing sets it back by at most slewStep at a time; versions never decrease. It is
// stepped forward when it lags behind the peers, as after a suspension of the machine,
// which stops monotonic time. (An injected fault steps it, too, to simulate a clock that
// goes wrong after start.) If the wall clock was ahead at start, this clock stays ahead
// until the wall clock is set and the peers confirm its new time. An unset wall clock
// counts from 2020.
type Clock struct {
	Mono  func() time.Duration // monotonic time since an arbitrary start
	Fault func() time.Duration // offset of an injected fault
	Wall  func() int64         // the machine's clock, which may have been set since
	// Node is the value of the lowest NodeBits of each version. It must not change while a version is issued.
	Node uint64
	// ExpectsPeers means that the member has restarted with its data, and is not the only one. It is set before the first
	// call of Correct.
	ExpectsPeers bool

	began int64 // unix milliseconds when Mono was zero, which was on a millisecond boundary
	// ignored is an injected offset that was already corrected: when the fault ends, the
	// clock must not be wrong the other way.
	ignored atomic.Int64
	// offset is the total correction, in milliseconds.
	offset atomic.Int64
	// last is the newest version issued or observed, without the node bits: milliseconds since 2020 and the counter.
	// A counter that overflows carries into the milliseconds, so versions run ahead of the time if more than 4096 are
	// issued in one millisecond.
	last atomic.Uint64

	skewed  atomic.Bool
	forward int64 // net milliseconds of the forward steps above maxSkew that Correct has made
	agreed  agreement
	leads   []int64 // how far each peer's clock was ahead of Steady at the last comparison, in milliseconds
}

// New returns a clock with the given node bits. It shows wall, in unix milliseconds, when mono returns zero.
func New(node uint64, wall int64, mono func() time.Duration) *Clock {
	c := &Clock{
		Mono: mono, began: max(wall, epoch), Node: node & (Nodes - 1),
		Fault: func() time.Duration { return 0 },
	}
	c.Wall = c.Now
	return c
}

// System returns a clock that reads the machine's wall and monotonic clocks, and begins at start.
func System(node uint64, start time.Time) *Clock {
	start = start.Add(-time.Duration(start.Nanosecond()) % time.Millisecond) // see began
	c := New(node, start.UnixMilli(), func() time.Duration { return time.Since(start) })
	c.Wall = func() int64 { return time.Now().UnixMilli() }
	return c
}

// Now returns the current time in unix milliseconds.
func (c *Clock) Now() int64 { return c.At(c.Mono()) }

// At converts mono to unix milliseconds.
func (c *Clock) At(mono time.Duration) int64 {
	return c.began + mono.Milliseconds() + c.offset.Load() + c.fault().Milliseconds()
}

// fault returns the injected offset, or 0 if that offset is ignored.
func (c *Clock) fault() time.Duration {
	if d := c.Fault(); d != time.Duration(c.ignored.Load()) {
		return d
	}
	return 0
}

// Steady returns a time that is never stepped or slewed, in unix milliseconds: the wall clock at start plus the
// monotonic time since.
func (c *Clock) Steady() int64 { return c.began + c.Mono().Milliseconds() }

// Latest returns the current time or the time of the newest version, whichever is later.
func (c *Clock) Latest() int64 { return max(c.Now(), c.newest()) }

// newest is the time of the newest version that was issued or observed.
func (c *Clock) newest() int64 { return Millis(attune.Version(c.last.Load() << NodeBits)) }

// Before returns the version of a moment that was d ago, without issuing it.
func (c *Clock) Before(d time.Duration) attune.Version {
	mono := c.Mono()
	return VersionAt(c.At(mono)-d.Milliseconds()) | attune.Version(fraction(mono)<<NodeBits|c.Node)
}

// Above returns this clock's version one tick above v, without issuing it.
func (c *Clock) Above(v attune.Version) attune.Version {
	return (v>>NodeBits+1)<<NodeBits | attune.Version(c.Node)
}

// Next issues a version that is newer than prior and than all earlier versions, and not older than now.
func (c *Clock) Next(now int64, prior attune.Version) attune.Version {
	if prior == attune.AnyVersion {
		prior = 0
	}
	return c.issue(uint64(VersionAt(now))>>NodeBits, prior)
}

// Stamp is Next for the moment mono, to a quarter of a microsecond: the counter begins at
// the fraction of the millisecond. So of two writes at two controllers, one after the
// other, the later one has the newer version, as far as the clocks agree.
func (c *Clock) Stamp(mono time.Duration, prior attune.Version) attune.Version {
	return c.issue(uint64(VersionAt(c.At(mono)))>>NodeBits+fraction(mono), prior)
}

// fraction is how far mono is into its millisecond, in units of the counter.
func fraction(mono time.Duration) uint64 {
	return uint64(mono%time.Millisecond) << counterBits / uint64(time.Millisecond)
}

// issue returns a new version that is newer than prior. v is its lower bound, without the node bits.
func (c *Clock) issue(v uint64, prior attune.Version) attune.Version {
	v = c.raise(max(v, uint64(prior)>>NodeBits+1), 1)
	return attune.Version(v<<NodeBits | c.Node)
}

// Observe makes all future versions newer than v.
func (c *Clock) Observe(v attune.Version) { c.raise(uint64(v)>>NodeBits, 0) }

// Reached reports whether a version as new as v was issued or observed: to observe it
// again changes nothing.
func (c *Clock) Reached(v attune.Version) bool { return uint64(v)>>NodeBits <= c.last.Load() }

// raise lifts last to at least v, and by at least step.
func (c *Clock) raise(v, step uint64) uint64 {
	for {
		last := c.last.Load()
		to := max(v, last+step)
		if to == last || c.last.CompareAndSwap(last, to) {
			return to
		}
	}
}
