package gossip

import (
	"time"

	"github.com/attunekv/attune/cluster"
)

// Clocks of different controllers agree on nothing but how fast time goes. So the deadline of
// an op that is sent to its owner is told by the owner's steady clock, as far as its
// digests tell of that.

// steady is a clock that is neither set nor slewed: unix milliseconds as this process
// began, and the time since.
func (k *core) steady(mono time.Duration) int64 { return k.clock.began + mono.Milliseconds() }

// deadlineAt is what the steady clock of a member will show when patience is over here,
// or less by what its digests take to get here: never more, so a frame that arrives after
// its sender gave up is recognized, however far apart the clocks are. A member that is
// no neighbour tells its time when it is asked; until then its clock is taken to be
// right within max-skew, as is that of any member that serves.
func (k *core) deadlineAt(to uint64, patience time.Duration) int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	at := k.steady(now) + patience.Milliseconds()
	p := k.peers[to]
	if p == nil {
		return at
	}
	if !p.neighbour && (p.heard == 0 || now-p.heard > offsetTurn) && (p.asked == 0 || now-p.asked > digestEvery) {
		p.asked = now
		k.env.send(to, cluster.Control, frameFull, nil)
	}
	if !p.steady.known {
		return at + k.maxSkew.Milliseconds()
	}
	return at + p.steady.most
}

// strangeAfter is how long a member of an earlier release may be silent before what is
// under way between it and this one may be too old to be carried out.
const strangeAfter = 3 * idleEvery / 2

// strange reports whether p neither tells its clock nor was heard for a while. The owner
// cannot know then how old an op is. Called with k.mu.
func (p *peer) strange(now time.Duration) bool {
	return !p.steady.known && p.heard != 0 && now-p.heard > strangeAfter
}

func (k *core) isStrange(id uint64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	p := k.peers[id]
	return p != nil && p.strange(k.clock.mono())
}

// estranged are the members to which connections must be broken, as they have become
// strange.
func (k *core) estranged() (ids []uint64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.near {
		if !p.severed && p.strange(k.clock.mono()) {
			p.severed = true
			ids = append(ids, p.id)
		}
	}
	return ids
}
