package values

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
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

// awaitInheritedRoom is called before a batch of writes. It requests the sweep once the items do not fit beside the
// inherited records, and waits while the servers would evict.
func (st *servers) awaitInheritedRoom(ctx context.Context) {
	c := st.room.Servers()
	for waited := time.Duration(0); c.Inherited.Bytes.Load() > 0 && waited < batchPatience; waited += sweepPause {
		own, _, capacity := c.OwnBytes()
		excess := own + c.Inherited.Bytes.Load() - capacity
		if own == 0 || excess <= 0 {
			return
		}
		sleep.Wake(st.needsRoom)
		if excess <= capacity/inheritedTolerance {
			return
		}
		sleep.For(ctx, sweepPause)
	}
}

// sweepInherited deletes the records of an earlier cluster whenever their room is needed, until ctx ends.
func (st *servers) sweepInherited(ctx context.Context, servers kvadapter.Inheritor) {
	h := &st.room.Servers().Inherited
	for {
		overflowed := false
		select {
		case <-st.needsRoom:
		case <-st.overflowed:
			overflowed = true
		case <-ctx.Done():
			return
		}
		if h.Claimed.Swap(true) {
			continue
		}
		if overflowed || st.confirmInherited(ctx) {
			sleep.For(ctx, st.deleteInherited(ctx, servers))
		}
		h.Claimed.Store(false)
	}
}

// confirmInherited lowers the estimate by the records that the indexes name, as they do after an ordinary restart. It
// reports whether the others are in the way.
func (st *servers) confirmInherited(ctx context.Context) bool {
	h := &st.room.Servers().Inherited
	own, queued, capacity := st.room.Servers().OwnBytes()
	m, _ := st.fleet.Measure(ctx, 0) // a server that is down keeps its figures
	unnamed := min(m.Used-(own-queued), h.Bytes.Load())
	if unnamed <= capacity/inheritedTolerance {
		unnamed = 0
	}
	h.Bytes.Store(unnamed)
	return unnamed > 0 && own+unnamed > capacity
}

// deleteInherited makes one sweep, and returns the pause before the next.
func (st *servers) deleteInherited(ctx context.Context, servers kvadapter.Inheritor) time.Duration {
	h := &st.room.Servers().Inherited
	defer time.AfterFunc(sweepPatience, func() { h.Bytes.Store(0) }).Stop()
	var freed int64
	start := st.index.Stamp(index.VersionAt(st.index.After(0)))
	err := servers.DeleteInherited(ctx, start, func(cost int64) {
		freed += cost
		h.Bytes.Add(-cost)
	})
	if freed > 0 {
		st.room.Servers().Reset()
		st.log.Info("deleted the records of an earlier cluster from the servers", zap.Int64("bytes", freed), zap.Error(err))
	}
	h.Bytes.Store(0)
	if err != nil {
		return minCleanupPause
	}
	return maxCleanupPause
}
