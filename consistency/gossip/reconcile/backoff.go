package reconcile

import (
	"slices"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
)

// maxPullBackoff is the longest period of a backoff.
const maxPullBackoff = 16 * time.Second

// backoff spaces out pulls that change nothing: each peer is pulled from once in a period, and the periods double. Such
// a pull must not delay that from another peer. A member that has obsolete items differs from all peers, but learns
// that only from one without them.
type backoff struct {
	period, end time.Duration
	pulled      []uint64 // the sources in this period
}

func (b *backoff) allows(source uint64, now time.Duration) bool {
	return now >= b.end || !slices.Contains(b.pulled, source)
}

func (b *backoff) add(source uint64, now time.Duration) {
	if now >= b.end {
		b.period = min(max(2*b.period, peers.IdleEvery), maxPullBackoff)
		b.end, b.pulled = now+b.period, nil
	}
	b.pulled = append(b.pulled, source)
}
