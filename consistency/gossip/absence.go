package gossip

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
)

// Peers take over the keys of an owner that was paused or unreachable for seconds: they
// execute the read-modify-write commands on them. When it returns, its own values are old:
// a command executed on them would make the newest version and so lose every write that
// was acknowledged meanwhile. It therefore does not serve as an owner until it has what
// its peers have, which is soon.

const (
	// absentAfter is how long a controller may stand still before its peers take over its
	// keys: silence, less the time since its last digest.
	absentAfter = silence - idleEvery
	// rejoinTimeout is how long a controller waits for its peers before it is an owner again:
	// they may be gone.
	rejoinTimeout = 2 * time.Second
	// rejoinDelay is the time for peers to learn that it is an owner again, and for their
	// last writes to its keys to arrive.
	rejoinDelay = 3 * digestEvery
	forEver     = time.Duration(1<<63 - 1)
)

// absence tracks this member's own absence.
type absence struct {
	ticked atomic.Int64 // when tick was last called; 0 never
	// until is when ops may be decided here again: 0 if they may, forEver while since is set.
	until atomic.Int64

	// Guarded by core.mu.
	since      time.Duration // when the absence ended, while catching up; else 0
	lastDigest time.Duration // of the last digest of a serving peer; 0 never
}

// absent reports whether this member must not execute read-modify-write commands yet.
func (k *core) absent() bool {
	now := k.clock.mono()
	ticked := time.Duration(k.away.ticked.Load())
	return now < time.Duration(k.away.until.Load()) || ticked != 0 && now-ticked > absentAfter
}

// holds reports whether one of ops must not be decided here yet.
func (h *owners) holds(ops []attune.Op) bool {
	for i := range ops {
		if needsOwner(&ops[i]) {
			return h.k.absent()
		}
	}
	return false
}

// present waits until ops may be decided here, and reports false if that is not before the
// deadline, if there is one.
func (h *owners) present(deadline time.Time) bool {
	for h.k.absent() {
		if h.ctx.Err() != nil || overdue(deadline) {
			return false
		}
		time.Sleep(digestEvery / 5)
	}
	return true
}

// noticeGap detects an absence of this member when a digest of a serving peer arrives:
// either no peer has sent a digest for long, or the monotonic clock stopped here, as it does while
// a machine is suspended.
func (k *core) noticeGap(p *peer, d *digest, now time.Duration) {
	suspended := p.steady.known && d.steady != 0 && d.steady-k.steady(now)-p.steady.most > absentAfter.Milliseconds()
	if suspended || k.isolated(now) {
		k.beginCatchUp(now)
	}
	k.away.lastDigest = max(now, 1)
}

// servesForwarded reports whether this member may execute ops that a peer has just sent.
func (k *core) servesForwarded() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if now := k.clock.mono(); k.isolated(now) {
		k.beginCatchUp(now) // the network works again, and their frame is earlier than any digest
	}
	return k.serves()
}

// isolated reports whether no serving peer has sent a digest for so long that the peers
// have taken over this member's keys.
func (k *core) isolated(now time.Duration) bool {
	return k.away.lastDigest != 0 && now-k.away.lastDigest > silence
}

// beginCatchUp requests full digests to catch up.
func (k *core) beginCatchUp(now time.Duration) {
	if k.away.since != 0 || !k.synced {
		return
	}
	k.away.since = max(now, 1)
	k.away.until.Store(int64(forEver))
	for _, p := range k.near {
		p.answered, p.caughtUp = false, false
	}
	k.askAll()
}

func (k *core) askAll() {
	for _, p := range k.near {
		if p.alive && !p.answered {
			k.requestDigest(p.id)
		}
	}
}

// rejoin makes this member an owner again when it has caught up with its peers. It is called
// on each tick.
func (k *core) rejoin(now time.Duration) {
	last := time.Duration(k.away.ticked.Swap(int64(max(now, 1))))
	if last != 0 && now-last > absentAfter && len(k.near) > 0 {
		k.beginCatchUp(now)
		return
	}
	if k.away.since == 0 {
		return
	}
	if now-k.away.since < rejoinTimeout && slices.ContainsFunc(k.near, k.lacks) {
		k.askAll()
		return
	}
	k.away.since = 0
	k.away.until.Store(int64(now + rejoinDelay))
	k.digested = now - idleEvery // send a digest at once
}

// lacks reports whether a live peer had updates when it answered that are not here yet.
func (k *core) lacks(p *peer) bool {
	if !p.alive || p.caughtUp {
		return false
	}
	if !p.answered || p.hash != p.reportedHash {
		return true
	}
	for o, e := range p.vv {
		if k.seqOf(o) < e.seq {
			return true
		}
	}
	p.caughtUp = true
	return false
}
