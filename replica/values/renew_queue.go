package values

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/replica/index"
)

// serverRenewals are those of one server. Each has its own sender, so that a slow server delays no other.
type serverRenewals struct {
	waiting index.KeySet
	// failed is apart from waiting, as a proxy looks like one server, and may fail only some keys.
	failed index.KeySet

	sending   atomic.Bool // a sender runs
	nextRetry time.Time   // belongs to the sender
}

func (r *serverRenewals) len() int { return r.waiting.Len() + r.failed.Len() }

func (k *renewer) serverOf(key attune.Key) *serverRenewals {
	number := k.expirer.Server(key)
	r, ok := k.servers.Load(number)
	if !ok {
		r, _ = k.servers.LoadOrStore(number, &serverRenewals{waiting: index.KeySet{Limit: k.limit}, failed: index.KeySet{Limit: k.limit}})
	}
	return r.(*serverRenewals)
}

// eachServer yields the servers that have had a renewal.
func (k *renewer) eachServer(yield func(*serverRenewals) bool) {
	k.servers.Range(func(_, r any) bool { return yield(r.(*serverRenewals)) })
}

// renew queues a renewal of a record's TTL, which is read from the index when it is sent. The text
// may be nil.
func (k *renewer) renew(key attune.Key) {
	if key.Text != nil {
		k.enqueue(&k.serverOf(key).waiting, key)
	}
}

// enqueue adds a key to a set. If there is no room, it displaces another one: the old failures of a server that stays
// down are worth less than a new one.
func (k *renewer) enqueue(to *index.KeySet, key attune.Key) {
	if k.isFull(to) && !to.Take(key.Hash) {
		k.dropped.Add(int64(len(to.TakeSome(1))))
	}
	if !to.Add(key) { // another goroutine has taken the room
		k.dropped.Add(1)
	}
	sleep.Wake(k.wakeup)
}

// isFull reports whether a set has its limit. Once all sets together have twice that, it has only its server's share.
func (k *renewer) isFull(set *index.KeySet) bool {
	if n := set.Len(); n < renewBatch || n >= k.limit {
		return n >= k.limit
	}
	servers, all := 0, 0
	for r := range k.eachServer {
		servers++
		all += r.len()
	}
	return all >= 2*k.limit && set.Len() >= k.limit/servers
}

// run sends renewals until ctx ends.
func (k *renewer) run(ctx context.Context) {
	var senders sync.WaitGroup
	defer senders.Wait()
	for {
		select {
		case <-k.wakeup:
		case <-ctx.Done():
			return
		}
		for r := range k.eachServer {
			if r.len() == 0 {
				continue
			}
			sleep.Wake(k.wakeup) // to look again, as a sender may leave some
			if !r.sending.Swap(true) {
				senders.Go(func() { k.sendDue(ctx, r) })
			}
		}
		sleep.For(ctx, renewPace)
	}
}

// sendDue sends the new renewals of a server, and the failed ones if their pause is over.
func (k *renewer) sendDue(ctx context.Context, r *serverRenewals) {
	defer r.sending.Store(false)
	k.sendWaiting(ctx, r)
	if time.Now().Before(r.nextRetry) {
		return
	}
	for keys := range slices.Chunk(r.failed.TakeAll(), renewBatch) {
		k.send(ctx, keys)
		k.sendWaiting(ctx, r)
	}
	r.nextRetry = time.Now().Add(renewRetry)
}

func (k *renewer) sendWaiting(ctx context.Context, r *serverRenewals) {
	for keys := range slices.Chunk(r.waiting.TakeAll(), renewBatch) {
		k.send(ctx, keys)
	}
}
