// Package usage sends the reads of each replica of a shard to the other replicas, so that eviction, wherever it is
// decided, knows which items are in use.
//
// Nothing is sent while the replicas are far from full. A replica that becomes nearly full requests the usage data
// of all items from its peers, once; that also covers a replica that has restarted or moved. From then on each
// replica sends the reads that it counts. Nothing is acknowledged: the next read of an item makes up for a lost
// one.
//
// With a data directory, each replica also saves the use of its items there: see saved.go.
package usage

import (
	"context"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/internal/transport/wire"
	"github.com/attunekv/attune/replica"
)

const (
	// sendEvery is the shortest time between two frames to a peer.
	sendEvery = 10 * time.Millisecond
	// No reads are sent to a peer for which maxBacklog bytes or more are queued, as they would delay calls.
	maxBacklog = 1 << 20
	// A failed request for the usage data of all items is repeated after retryAfter. attempts limits the total
	// number of requests.
	retryAfter = time.Second
	attempts   = 3
)

// Exchange shares the usage data of a replica's items with its peers.
type Exchange struct {
	bus     *cluster.Bus
	replica *replica.Replica
	log     *zap.Logger
	loaded  atomic.Bool // the replica has its initial items
}

// New registers the handlers of an Exchange.
func New(bus *cluster.Bus, rep *replica.Replica, log *zap.Logger) *Exchange {
	x := &Exchange{bus: bus, replica: rep, log: log}
	bus.Handle(wire.FrameReads, func(_ uint64, reads []byte) { rep.Policy.MergeReads(reads) })
	bus.HandleStream(wire.StreamUse, func(_ context.Context, _ uint64, _ []byte, w io.Writer) error {
		if !x.loaded.Load() {
			return nil // its times would be those of the replay or the transfer
		}
		return rep.Policy.WriteUse(w)
	})
	return x
}

// Run sends and requests usage data until ctx ends. Call it when the replica has its initial items. If the replica is
// nearly full then, Run first requests their usage data from the peers. In either case it then calls informed.
func (x *Exchange) Run(ctx context.Context, informed func()) {
	x.replica.Policy.Loaded()
	x.loaded.Store(true)
	var sending sync.WaitGroup
	defer sending.Wait()
	sending.Go(func() { x.sendReads(ctx) })
	select {
	case <-x.replica.Policy.Filled():
		x.catchUp(ctx)
	default:
	}
	informed()
	for await(ctx, x.replica.Policy.Filled()) {
		x.catchUp(ctx)
	}
}

// peers returns the other live replicas.
func (x *Exchange) peers() (peers []members.Member) {
	for _, m := range x.bus.Members() {
		if m.Alive && !m.Self {
			peers = append(peers, m)
		}
	}
	return peers
}

func (x *Exchange) sendReads(ctx context.Context) {
	logged := x.replica.Policy.LogReads()
	for await(ctx, logged) {
		reads := x.replica.Policy.TakeReads()
		for _, peer := range x.peers() {
			if x.bus.Backlog(peer.ID, cluster.Calls) < maxBacklog {
				x.bus.Send(peer.ID, cluster.Calls, wire.FrameReads, reads)
			}
		}
		await(ctx, time.After(sendEvery))
	}
}

// catchUp fetches the usage data of all items from every peer, and merges it into the replica.
func (x *Exchange) catchUp(ctx context.Context) {
	var fetching sync.WaitGroup
	for _, peer := range x.peers() {
		fetching.Go(func() { x.catchUpWith(ctx, peer) })
	}
	fetching.Wait()
}

func (x *Exchange) catchUpWith(ctx context.Context, peer members.Member) {
	for range attempts {
		err := Fetch(ctx, x.bus, x.replica, peer.ID)
		if err == nil {
			return
		}
		x.log.Debug("cannot get the use of items from a peer", zap.String("peer", peer.Name), zap.Error(err))
		if !await(ctx, time.After(retryAfter)) {
			return
		}
	}
}

// Fetch merges a peer's usage data of all items into a replica. Errors: those of the connection.
func Fetch(ctx context.Context, bus *cluster.Bus, rep *replica.Replica, peer uint64) error {
	stream, err := bus.Stream(ctx, peer, wire.StreamUse, nil)
	if err != nil {
		return err
	}
	defer stream.Close()
	return rep.Policy.MergeUse(stream)
}

// await waits to receive from c. It returns false if ctx ends first.
func await[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}
