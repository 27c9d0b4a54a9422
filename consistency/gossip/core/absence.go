package core

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// When an owner is paused or unreachable for seconds, its peers take over its keys and execute the read-modify-write
// commands on them. When the owner returns, its values are stale. A command executed on a stale value would get the
// newest version, and overwrite every write that was acknowledged meanwhile. So the member does not act as an owner
// until it has caught up with its peers, which takes little time.

const (
	// absentAfter is how long a controller may be paused before its peers take over its keys. Its last digest may be
	// IdleEvery old when the pause begins.
	absentAfter = peers.Silence - peers.IdleEvery
	// rejoinTimeout limits how long a controller waits to catch up before it is an owner again, as its peers may have
	// failed.
	rejoinTimeout = 2 * time.Second
	// rejoinDelay is the time for peers to learn that it is an owner again, and for their
	// last writes to its keys to arrive.
	rejoinDelay = 3 * peers.DigestEvery
	forEver     = time.Duration(1<<63 - 1)
)

// absence tracks this member's own absence.
type absence struct {
	state *state.State
	peers *peers.Table
	net   wire.Network

	diskFull func() error // may be nil
	slow     atomic.Bool  // see Core.SetSlow

	ticked atomic.Int64 // when tick was last called; 0 if never
	// until is when ops may be decided here again: 0 if they may, forEver while since is set.
	until atomic.Int64

	// Guarded by Core.mu.
	since      time.Duration // when the absence ended, while catching up; else 0
	lastDigest time.Duration // when the last digest of a serving peer arrived; 0 if none has
	yielded    bool          // the last result of yields
}

// absent reports whether this member must not execute read-modify-write commands yet. It needs
// no lock.
func (a *absence) absent() bool {
	now := a.state.Clock.Mono()
	return now < time.Duration(a.until.Load()) || a.missedTicks(now)
}

// missedTicks reports whether the last tick began more than absentAfter ago.
func (a *absence) missedTicks(now time.Duration) bool {
	ticked := time.Duration(a.ticked.Load())
	return ticked != 0 && now-ticked > absentAfter
}

// yields reports whether the disk is full or slow. The ops of peers are then rejected, and go to the next owners of their
// keys. When that ends, ops wait until the last writes of those owners have arrived.
func (a *absence) yields(now time.Duration) bool {
	full := a.diskFull != nil && a.diskFull() != nil
	yields := full || a.slow.Load()
	if a.yielded && !yields && a.since == 0 {
		a.until.Store(int64(now + rejoinDelay))
	}
	a.yielded = yields
	return yields
}

// onDigest detects an absence of this member when a digest of a serving peer arrives. The member was absent if no
// peer has sent a digest for a long time, or if the local monotonic clock stopped, as it does while a machine is
// suspended.
func (a *absence) onDigest(p *peers.Peer, d *wire.Digest, now time.Duration) {
	suspended := p.Steady.Known && d.Steady != 0 && d.Steady-a.state.Clock.Steady()-p.Steady.Most > absentAfter.Milliseconds()
	if suspended || a.isolated(now) {
		a.beginCatchUp(now)
	}
	a.lastDigest = max(now, 1)
}

// isolated reports whether no serving peer has sent a digest for so long that the peers
// have taken over this member's keys.
func (a *absence) isolated(now time.Duration) bool {
	return a.lastDigest != 0 && now-a.lastDigest > peers.Silence
}

// beginCatchUp requests full digests to catch up.
func (a *absence) beginCatchUp(now time.Duration) {
	if a.since != 0 || !a.state.Synced {
		return
	}
	a.since = max(now, 1)
	a.until.Store(int64(forEver))
	for _, p := range a.peers.Near {
		p.Answered, p.CaughtUp = false, false
	}
	a.askAll()
}

// askAll requests a full digest from each live neighbour that has not sent one since the absence.
func (a *absence) askAll() {
	for _, p := range a.peers.Near {
		if p.Alive && !p.Answered {
			requestDigest(a.net, p)
		}
	}
}

// tick makes this member an owner again when it has caught up with its peers. The caller then sends
// them a digest at once.
func (a *absence) tick(now time.Duration) (rejoined bool) {
	a.yields(now)
	last := time.Duration(a.ticked.Swap(int64(max(now, 1))))
	if last != 0 && now-last > absentAfter && len(a.peers.Near) > 0 {
		a.beginCatchUp(now)
		return false
	}
	if a.since == 0 {
		return false
	}
	if now-a.since < rejoinTimeout && slices.ContainsFunc(a.peers.Near, a.lacks) {
		a.askAll()
		return false
	}
	a.since = 0
	a.until.Store(int64(now + rejoinDelay))
	return true
}

// lacks reports whether this member must still wait for a live peer: either the peer's full digest has not arrived,
// or it names updates that are not applied here yet.
func (a *absence) lacks(p *peers.Peer) bool {
	if !p.Alive || p.CaughtUp {
		return false
	}
	if !p.Answered || p.Hash != p.ReportedHash {
		return true
	}
	for o, e := range p.Vector {
		if a.state.Seq(o) < e.Seq {
			return true
		}
	}
	p.CaughtUp = true
	return false
}
