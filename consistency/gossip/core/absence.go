package core

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// Peers take over the keys of an owner that was paused or unreachable for seconds: they
// execute the read-modify-write commands on them. When it returns, its own values are old:
// a command executed on them would make the newest version and so lose every write that
// was acknowledged meanwhile. It therefore does not serve as an owner until it has what
// its peers have, which is soon.

const (
	// absentAfter is how long a controller may stand still before its peers take over its
	// keys: silence, less the time since its last digest.
	absentAfter = peers.Silence - peers.IdleEvery
	// rejoinTimeout is how long a controller waits for its peers before it is an owner again:
	// they may be gone.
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

	ticked atomic.Int64 // when tick was last called; 0 never
	// until is when ops may be decided here again: 0 if they may, forEver while since is set.
	until atomic.Int64

	// Guarded by Core.mu.
	since      time.Duration // when the absence ended, while catching up; else 0
	lastDigest time.Duration // of the last digest of a serving peer; 0 never
}

// absent reports whether this member must not execute read-modify-write commands yet. It needs
// no lock.
func (a *absence) absent() bool {
	now := a.state.Clock.Mono()
	ticked := time.Duration(a.ticked.Load())
	return now < time.Duration(a.until.Load()) || (ticked != 0 && now-ticked > absentAfter)
}

// onDigest detects an absence of this member when a digest of a serving peer arrives:
// either no peer has sent a digest for long, or the monotonic clock stopped here, as it does while
// a machine is suspended.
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

// lacks reports whether a live peer had updates when it answered that are not here yet.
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
