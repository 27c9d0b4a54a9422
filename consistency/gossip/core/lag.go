package core

import (
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
)

// Under load a member always lacks some updates, and their number says little. So it counts as far behind by their age.

// farBehindAfter is the least age of such an update. It is longer than several retransmissions.
const farBehindAfter = 2 * time.Second

// lag has two samples of the newest updates that any neighbour has reported, by origin.
type lag struct {
	older, newer map[uint64]uint64
	sampled      time.Duration // when newer was taken
}

func (l *lag) tick(neighbours []*peers.Peer, now time.Duration) {
	if now-l.sampled < farBehindAfter {
		return
	}
	*l = lag{older: l.newer, newer: make(map[uint64]uint64), sampled: now}
	for _, p := range neighbours {
		if !p.Reporting() {
			continue
		}
		for origin, ack := range p.Vector {
			l.newer[origin] = max(l.newer[origin], ack.Seq)
		}
	}
}

// farBehind reports whether this member lacks an update of the older sample, although its initial sync is complete.
func (k *Core) farBehind() bool {
	for origin, seq := range k.lag.older {
		if k.state.Seq(origin) < seq {
			return k.state.Synced
		}
	}
	return false
}
