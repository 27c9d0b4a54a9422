package gossip

import "time"

// Clocks of different controllers agree only on their rate. So the deadline of a
// forwarded op is expressed in the owner's steady clock, as estimated from its digests.

// steady is a clock that is neither set nor slewed: unix milliseconds as this process
// began, and the time since.
func (k *core) steady(mono time.Duration) int64 { return k.clock.began + mono.Milliseconds() }

// deadlineAt converts a timeout to a deadline by a member's steady clock. It may be
// early by the delay of a digest, but never late, so a frame that arrives after its
// sender timed out is recognized at any clock skew. A member that is no neighbour sends
// its time on request; until then its clock is assumed to be within max-skew, like that
// of any serving member.
func (k *core) deadlineAt(to uint64, timeout time.Duration) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	at := k.steady(now) + timeout.Milliseconds()
	p := k.peers[to]
	if p == nil {
		return at
	}
	if !p.neighbour && (p.lastDigest == 0 || now-p.lastDigest > offsetTurn) && (p.asked == 0 || now-p.asked > digestEvery) {
		p.asked = now
		k.requestDigest(to)
	}
	if !p.steady.known {
		return at + k.maxSkew.Milliseconds()
	}
	return at + p.steady.most
}

// staleAfter is how long a peer of an earlier release may be silent before ops in
// transit to or from it may be too old to execute.
const staleAfter = 3 * idleEvery / 2

// stale reports whether p sends no steady clock and is silent for staleAfter. The
// age of an op is then unknown. Called with k.mu.
func (p *peer) stale(now time.Duration) bool {
	return !p.steady.known && p.lastDigest != 0 && now-p.lastDigest > staleAfter
}

func (k *core) isStale(id uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.peers[id]
	return p != nil && p.stale(k.clock.mono())
}

// stalePeers are the members to which connections must be broken, as they have become
// stale.
func (k *core) stalePeers() (ids []uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.near {
		if !p.disconnected && p.stale(k.clock.mono()) {
			p.disconnected = true
			ids = append(ids, p.id)
		}
	}
	return ids
}
