package replica

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// After a restart of all controllers without their data, cache servers still hold the records of the earlier cluster.
// memcached would not give their pages to items of another size in time, and would evict new items instead. But the records
// may also be those of a cluster that is only idle. So they are deleted when their room is needed, and writes wait for that.

const (
	// Up to 1/inheritedTolerance of the capacity fits into the part of the servers that stays free.
	inheritedTolerance = 64
	// A batch of writes waits for batchPatience at most, which is half of its timeout. None waits for a sweep that has
	// taken sweepPatience.
	batchPatience = time.Second
	sweepPatience = 10 * time.Second
)

// inheritance is the part of a Capacity that an earlier cluster may occupy.
type inheritance struct {
	measured sync.Once    // sets the first value of bytes
	bytes    atomic.Int64 // an upper bound; not positive if there is nothing to wait for

	// claimed is set while a replica measures or sweeps for all members, and during the pause after a sweep.
	claimed atomic.Bool
}

// ownBytes returns the cost of the items of all members, the bytes among them that are still queued, and the reported
// capacity.
func (c *Capacity) ownBytes() (own, queued, capacity int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.members {
		own += r.Index.BackendBytes()
		queued += r.queue.Bytes()
	}
	return own, min(queued, own), c.reported
}

// awaitInheritedRoom is called before a batch of writes. It requests the sweep once the items do not fit beside the
// inherited records, and waits while the servers would evict.
func (r *Replica) awaitInheritedRoom(ctx context.Context) {
	c := r.bound.of
	for waited := time.Duration(0); c.inherited.bytes.Load() > 0 && waited < batchPatience; waited += sweepPause {
		own, _, capacity := c.ownBytes()
		excess := own + c.inherited.bytes.Load() - capacity
		if own == 0 || excess <= 0 {
			return
		}
		wake(r.bound.needsRoom)
		if excess <= capacity/inheritedTolerance {
			return
		}
		sleep(ctx, sweepPause)
	}
}

// sweepInherited deletes the records of an earlier cluster whenever their room is needed, until ctx ends.
func (r *Replica) sweepInherited(ctx context.Context, servers kvadapter.Inheritor) {
	h := &r.bound.of.inherited
	for {
		overflowed := false
		select {
		case <-r.bound.needsRoom:
		case <-r.bound.overflowed:
			overflowed = true
		case <-ctx.Done():
			return
		}
		if h.claimed.Swap(true) {
			continue
		}
		if overflowed || r.confirmInherited(ctx) {
			sleep(ctx, r.deleteInherited(ctx, servers))
		}
		h.claimed.Store(false)
	}
}

// confirmInherited lowers the estimate by the records that the indexes name, as they do after an ordinary restart. It
// reports whether the others are in the way.
func (r *Replica) confirmInherited(ctx context.Context) bool {
	h := &r.bound.of.inherited
	own, queued, capacity := r.bound.of.ownBytes()
	m, _ := r.servers.Measure(ctx, 0) // a server that is down keeps its figures
	unnamed := min(m.Used-(own-queued), h.bytes.Load())
	if unnamed <= capacity/inheritedTolerance {
		unnamed = 0
	}
	h.bytes.Store(unnamed)
	return unnamed > 0 && own+unnamed > capacity
}

// deleteInherited makes one sweep, and returns the pause before the next.
func (r *Replica) deleteInherited(ctx context.Context, servers kvadapter.Inheritor) time.Duration {
	h := &r.bound.of.inherited
	defer time.AfterFunc(sweepPatience, func() { h.bytes.Store(0) }).Stop()
	var freed int64
	start := r.Index.Stamp(index.VersionAt(r.Index.After(0)))
	err := servers.DeleteInherited(ctx, start, func(cost int64) {
		freed += cost
		h.bytes.Add(-cost)
	})
	if freed > 0 {
		r.bound.of.reset()
		r.log.Info("deleted the records of an earlier cluster from the servers", zap.Int64("bytes", freed), zap.Error(err))
	}
	h.bytes.Store(0)
	if err != nil {
		return minCleanupPause
	}
	return maxCleanupPause
}
