package core

import (
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// A large install at the causal level runs within one Tick, and releases the mutex after each of its steps. The state is
// then half installed. Calls that need only the version vector, the ring or the peers go on, and received updates are
// held back. Calls that need the entries or the journal wait in lockWhole.

// pauseInstall is [state.State.Pause].
func (k *Core) pauseInstall() {
	if now := k.clock.Mono(); now-k.digested >= peers.DigestEvery {
		k.broadcastDigest(now)
	}
	k.mu.Unlock()
	k.yield()
	k.mu.Lock()
}

// lockWhole locks the mutex at a moment when the state is not half installed.
func (k *Core) lockWhole() {
	for k.mu.Lock(); k.state.HalfInstalled(); k.mu.Lock() {
		ended := k.replica.Index.Installing()
		k.mu.Unlock()
		<-ended
	}
}

// installDrops reports whether a frame is dropped because of an install. Its sender repeats it. Waiting would block
// the connection, which other shards share.
func (k *Core) installDrops(kind byte) bool {
	switch kind {
	case wire.FrameUpdates, wire.FrameDigest, wire.FrameFull, wire.FrameMissing:
		return false
	}
	return k.state.HalfInstalled()
}

// installsForLong reports whether an install has lasted so long that peers should take over the keys of this member.
// The next Tick then treats that time as an absence.
func (k *Core) installsForLong() bool {
	return k.state.HalfInstalled() && k.away.missedTicks(k.clock.Mono())
}
