package owner

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/consistency/gossip/peers"
)

// If an owner simply left the cluster and closed its port, some ops would have an unknown outcome:
//
//  1. A peer updates its owners some time after it has confirmed the leave. What it forwards
//     until then arrives at a closed port.
//  2. A peer may notice that its connection to the owner broke before it reads the last
//     responses, which arrive on another one.
//  3. A peer drops the updates of a member that has left, although a response waits for them.
//
// So the owner first hands its keys over, while it rejects ops (Router.Close). The handover relies on digests, so it
// reaches only neighbours.

const (
	// HandoverTimeout bounds the handover, as a peer may be paused or unreachable.
	HandoverTimeout = time.Second
	// HandoverPoll is the interval between the requests of a handover.
	HandoverPoll = peers.DigestEvery / 5
)

// AskOwners calls a member for its list of owners. Request and response keep their order with
// FORWARD and ANSWER frames.
type AskOwners func(ctx context.Context, id uint64) (owners []uint64, ok bool)

// HandOver returns when no neighbour forwards ops to this member or waits for its responses.
func (r *Router) HandOver(ask AskOwners) {
	ctx, cancel := context.WithTimeout(context.Background(), HandoverTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, id := range r.Core.Leave() {
		all.Go(func() { r.handOverTo(ctx, id, ask) })
	}
	all.Wait()
}

func (r *Router) handOverTo(ctx context.Context, id uint64, ask AskOwners) {
	for ; ctx.Err() == nil; time.Sleep(HandoverPoll) {
		replicated := r.Core.Announce(id)
		owners, ok := ask(ctx, id)
		if !ok {
			return
		}
		if replicated && !slices.Contains(owners, r.ID) {
			// The peer's last op arrived before that response, and was rejected. One more call ensures that the peer
			// has read the rejection, which precedes the call.
			ask(ctx, id)
			return
		}
	}
}

// AwaitOthers waits until the ops that are now queued or in flight have ended, or until ctx ends. It ignores the ops
// for the member except.
func (r *Router) AwaitOthers(ctx context.Context, except uint64) {
	var open []*hop
	r.mu.Lock()
	for _, queue := range r.queues {
		open = append(open, queue...)
	}
	for hops := range r.sender.All() {
		open = append(open, hops...)
	}
	r.mu.Unlock()
	for ; ctx.Err() == nil; time.Sleep(HandoverPoll) {
		r.mu.Lock()
		open = slices.DeleteFunc(open, func(p *hop) bool { return p.done || p.to == except })
		r.mu.Unlock()
		if len(open) == 0 {
			return
		}
	}
}
