package gossip

import (
	"context"
	"slices"
	"sync"
	"time"
)

// An owner that only left the cluster and closed its port would leave ops with an unknown outcome:
//
//  1. A peer updates its owners some time after it has confirmed the leave. What it forwards
//     until then arrives at a closed port.
//  2. A peer may notice that its connection to the owner broke before it reads the last
//     responses, which arrive on another one.
//  3. A peer drops the updates of a member that has left, although a response waits for them.
//
// So the owner first hands its keys over, while it rejects ops (owners.close). That needs digests,
// so it does not reach members that are no neighbours.

const (
	// handoverTimeout bounds the handover, as a peer may be paused or unreachable.
	handoverTimeout = time.Second
	handoverPoll    = digestEvery / 5
)

// askOwners calls a member for its list of owners. Request and response keep their order with
// FORWARD and ANSWER frames.
type askOwners func(ctx context.Context, id uint64) (owners []uint64, ok bool)

// handOver returns when no neighbour forwards ops to this member or waits for its responses.
func (k *core) handOver(ask askOwners) {
	ctx, cancel := context.WithTimeout(context.Background(), handoverTimeout)
	defer cancel()
	var peers sync.WaitGroup
	k.mu.Lock()
	k.leaving = true
	for _, p := range k.near {
		if p.alive && p.lastDigest != 0 && k.clock.mono()-p.lastDigest < silence {
			peers.Go(func() { k.handOverTo(ctx, p.id, ask) })
		}
	}
	k.mu.Unlock()
	peers.Wait()
}

func (k *core) handOverTo(ctx context.Context, id uint64, ask askOwners) {
	for ; ctx.Err() == nil; time.Sleep(handoverPoll) {
		k.mu.Lock()
		k.digestTo(id, k.clock.mono())
		p := k.peers[id]
		replicated := p == nil || !p.ready || p.vv[k.id].seq >= k.own.seq
		k.mu.Unlock()
		owners, ok := ask(ctx, id)
		if !ok {
			return
		}
		if replicated && !slices.Contains(owners, k.id) {
			// The peer's last op arrived before that response, and was rejected. The peer reads
			// the rejection before this request.
			ask(ctx, id)
			return
		}
	}
}

// unreplicated returns how many local writes the most advanced live peer lacks; 0 if there is no such peer.
func (k *core) unreplicated() uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	has, alive := uint64(0), false
	for _, p := range k.peers {
		if p.alive && p.lastDigest != 0 {
			has, alive = max(has, p.vv[k.id].seq), true
		}
	}
	if !alive {
		return 0
	}
	return k.own.seq - min(has, k.own.seq)
}

// awaitReplicated waits until unreplicated returns 0, and returns its last result. It gives up at end,
// or up to maxLeaveDelay later while a peer is catching up.
func awaitReplicated(end time.Time, unreplicated func() uint64) uint64 {
	left, moved := unreplicated(), time.Time{}
	for left > 0 && (time.Since(end) < 0 || time.Since(moved) < leaveTimeout && time.Since(end) < maxLeaveDelay) {
		time.Sleep(handoverPoll)
		was := left
		if left = unreplicated(); left < was {
			moved = time.Now()
		}
	}
	return left
}
