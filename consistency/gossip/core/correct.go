package core

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/peers"
)

// mayIssue is [state.State.MayIssue].
func (k *Core) mayIssue(v attune.Version) bool {
	return v > max(k.gc.Promised(), k.replica.Index.Collected()) && !k.disk.beyond(v)
}

// hastenCorrections requests the digests that finishCorrections needs. Clients see the wrong item until then.
func (k *Core) hastenCorrections() {
	for _, p := range k.peers.Near {
		if p.Alive {
			requestDigest(k.net, p)
		}
	}
}

// finishCorrections ends the corrections that no update of a reachable neighbour can cancel any more.
func (k *Core) finishCorrections(now time.Duration) {
	if !k.state.Correcting() || k.state.HalfInstalled() {
		return
	}
	seq := k.state.Written()
	for _, p := range k.peers.Near {
		// After a partition, updates may arrive before membership gossip has noticed the peer.
		heard := max(p.LastDigest, k.state.Moved(p.ID))
		if p.Alive || now-heard < peers.Silence {
			seq = min(seq, p.CompleteBefore(k.id, k.state.Seq(p.ID)))
		}
	}
	k.state.FinishCorrections(seq, now)
}
