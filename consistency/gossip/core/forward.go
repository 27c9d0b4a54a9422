package core

import (
	"math"
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// Owners returns the sorted ids of the members that can own keys. A member that is not a neighbour sends no digests
// here, so only membership gossip decides about it. If such a member does not serve, it rejects the ops, which then
// go to the owner that its neighbours have chosen.
func (k *Core) Owners() []uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	var ids []uint64
	if k.serves() {
		ids = append(ids, k.id)
	}
	for id, p := range k.peers.ByID {
		reportsReady := p.Ready && now-p.LastDigest < peers.Silence
		if p.Alive && (!p.Neighbour || reportsReady) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Absent reports whether this member must not execute read-modify-write commands yet. It takes no mutex.
func (k *Core) Absent() bool { return k.away.absent() }

// SetSlow sets whether this member leaves its keys to their next owners, which have faster disks.
func (k *Core) SetSlow(slow bool) { k.away.slow.Store(slow) }

// Slow returns the last argument of SetSlow. It takes no mutex.
func (k *Core) Slow() bool { return k.away.slow.Load() }

// ServesForwarded reports whether this member may execute ops that a peer has just sent.
func (k *Core) ServesForwarded() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	if k.away.isolated(now) {
		k.away.beginCatchUp(now) // the partition has ended, and the peer's frame arrived before any digest
	}
	return k.serves() && !k.away.yields(now)
}

// Bars reports whether tombstone collection requires that a member's ops and results be dropped.
func (k *Core) Bars(id uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.gc.Bars(id)
}

// Vector returns the version vector.
func (k *Core) Vector() []wire.Dependency {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.state.Vector()
}

// Unacknowledged returns the entries of the version vector that the given member may lack.
func (k *Core) Unacknowledged(to uint64) (deps []wire.Dependency) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.peers.ByID[to]
	for o, seq := range k.state.All() {
		if o != to && (p == nil || p.Has(o) < seq) {
			deps = append(deps, wire.Dependency{Origin: o, Seq: seq})
		}
	}
	return deps
}

// SkipApplied returns deps without the leading dependencies that are already applied here.
func (k *Core) SkipApplied(deps []wire.Dependency) []wire.Dependency {
	k.mu.Lock()
	defer k.mu.Unlock()
	for len(deps) > 0 && k.state.Seq(deps[0].Origin) >= deps[0].Seq {
		deps = deps[1:]
	}
	return deps
}

// RequestUpdates asks a member for the missing changes up to deps: see [spread.Spreader.Request].
func (k *Core) RequestUpdates(from uint64, deps []wire.Dependency) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.spread.Request(from, deps)
}

// TimeAt returns what a member's clock shows now, in unix milliseconds.
func (k *Core) TimeAt(id uint64) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	if p := k.peers.ByID[id]; p != nil {
		return k.clock.Now() + p.Offset.Most
	}
	return k.clock.Now()
}

// CompleteUntil returns the time, by a member's clock, up to which all of its changes have arrived here. It returns 0
// if that is unknown, and math.MaxInt64 if id is no longer a member.
func (k *Core) CompleteUntil(id uint64) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch p := k.peers.ByID[id]; {
	case p == nil:
		return math.MaxInt64
	case p.Hash == p.ReportedHash && k.state.Seq(id) >= p.Has(id):
		return p.Time
	}
	return 0
}

// Clocks of different controllers agree only on their rate. So the deadline of a
// forwarded op is expressed in the owner's steady clock, as estimated from its digests.

// DeadlineAt converts a timeout to a deadline by a member's steady clock. The deadline may be early by the delay of a
// digest, but never late, so a frame that arrives after its sender timed out is recognized at any clock skew. A
// member that is not a neighbour sends its time on request. Until then its clock is assumed to be within max-skew, as
// the clock of every serving member is.
func (k *Core) DeadlineAt(to uint64, timeout time.Duration) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.Mono()
	at := k.clock.Steady() + timeout.Milliseconds()
	p := k.peers.ByID[to]
	if p == nil {
		return at
	}
	offsetIsOld := p.LastDigest == 0 || now-p.LastDigest > hlc.OffsetTurn
	mayAsk := p.Asked == 0 || now-p.Asked > peers.DigestEvery
	if !p.Neighbour && offsetIsOld && mayAsk {
		p.Asked = now
		requestDigest(k.net, p)
	}
	if !p.Steady.Known {
		return at + k.state.MaxSkew.Milliseconds()
	}
	return at + p.Steady.Most
}
