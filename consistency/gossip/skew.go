package gossip

import (
	"cmp"
	"slices"
	"time"

	"go.uber.org/zap"
)

// offset is how far a peer's clock is ahead of one of this process, in milliseconds. The delay
// of a digest makes it appear smaller, by seconds on a busy machine, so the largest recent
// value is the best estimate.
type offset struct {
	most  int64
	known bool
	// the most since turned, and the most in the offsetTurn before
	latest, earlier int64
	turned          time.Duration
}

// see adds an observation: a digest's time, less that of the clock here when it arrived.
func (o *offset) see(by int64, now time.Duration) {
	switch {
	case !o.known:
		o.known, o.latest, o.earlier, o.turned = true, by, by, now
	case now-o.turned >= offsetTurn:
		o.latest, o.earlier, o.turned = by, o.latest, now
	}
	o.latest = max(o.latest, by)
	o.most = max(o.latest, o.earlier)
}

// slew sets the clock to the median of all: forward at once, back slowly. If it appears to be
// behind it is, as delays of digests only make the peers' clocks appear slower: its machine was
// suspended, for example. A member whose clock is ahead by more than maxSkew rejects writes,
// unless that is only because its clock was set forward, which is taken back at once.
func (k *core) slew() {
	offsets := []int64{0}
	for _, p := range k.peers {
		if p.alive && p.ready && p.lastDigest != 0 && k.clock.mono()-p.lastDigest < 5*idleEvery {
			offsets = append(offsets, p.offset.most)
		}
	}
	slices.SortFunc(offsets, cmp.Compare)
	// Of two in the middle the one nearer to this clock, or the later one if the wall clock
	// agrees with it: of two members, that decides.
	low, high := offsets[(len(offsets)-1)/2], offsets[len(offsets)/2]
	median := low
	wall := k.clock.wall() - k.clock.now()
	if max(high, -high) < max(low, -low) || high > 0 && 2*wall > low+high {
		median = high
	}
	if k.clock.wrong() == 0 {
		k.clock.ignored.Store(0)
	}
	most, by := k.maxSkew.Milliseconds(), int64(0)
	switch fault := k.clock.fault(); {
	case fault < 0 && -fault.Milliseconds() < 2*median:
		k.clock.ignored.Store(int64(fault))
		by = -fault.Milliseconds()
		k.moved(by)
	case median > 0:
		by = median
		k.set(by)
	case median < -most && k.forward > 0:
		by = -min(k.forward, -median)
		k.set(by)
	}
	if max(by, -by) > most {
		k.forward = max(k.forward+by, 0)
		k.log.Warn("clock was far from the median of all controllers, and was set", zap.Int64("ms", by), zap.Duration("max-skew", k.maxSkew))
	}
	median -= by
	k.skew = time.Duration(median) * time.Millisecond
	skewed := max(median, -median) > most
	if k.skewed.Swap(skewed) != skewed {
		k.log.Warn("clock offset from the median of all controllers crossed max-skew", zap.Int64("ms", -median), zap.Duration("max-skew", k.maxSkew), zap.Bool("refusing writes", skewed))
	}
	// The delay of a digest looks like a clock that is behind. If clocks followed that, all
	// would run slow, so small differences are ignored.
	if band := most / 10; !skewed && median < -band {
		k.set(max(median+band, -slewStep))
	}
}

// set moves the clock by the given milliseconds.
func (k *core) set(by int64) {
	k.clock.offset.Add(by)
	k.moved(by)
}

// moved corrects the peers' offsets after the clock has moved.
func (k *core) moved(by int64) {
	for _, p := range k.peers {
		o := &p.offset
		o.most, o.latest, o.earlier = o.most-by, o.latest-by, o.earlier-by
	}
}

// pickBits gives the clock node bits that no other member has, if any are left: of two
// changes with the same version neither would win.
func (k *core) pickBits() {
	const nodes = 1 << nodeBits
	var taken [nodes]bool
	for _, p := range k.peers {
		if p.lastDigest != 0 {
			taken[p.node%nodes] = true
		}
	}
	// Members that begin with the same bits continue in different steps. These are odd, so
	// that they visit all values.
	step := k.id>>nodeBits | 1
	for i := range uint64(nodes) {
		if n := (k.id + i*step) % nodes; !taken[n] {
			k.clock.node = n
			return
		}
	}
}

// AdoptVersions has this member continue above all versions that it has received, even those ahead by
// more than max-skew: items that move between shards take their versions along.
func (e *Engine) AdoptVersions() {
	if e.alone() {
		return
	}
	e.core.mu.Lock()
	defer e.core.mu.Unlock()
	e.clock.observe(e.core.newest)
}
