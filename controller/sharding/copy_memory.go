package sharding

import (
	"fmt"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// During a resharding or a migration the items exist twice, and source and target may each grow to their whole limit.
// Evicting for the copies would lose items. So the change is refused unless an estimate fits into the memory limit, and it
// is given up if clients then add more items than there is room for.

// copyMemoryEvery is how often the memory is checked during a copy.
const copyMemoryEvery = 10 * time.Millisecond

// copiesBytes estimates the memory of the copies of all items of r. A copy is larger, as it keeps the cas of its item.
func copiesBytes(r *replica.Replica) int64 { return r.Usage() + replica.OriginBytes*int64(r.Len()) }

// copierBytes estimates the memory of a copier of r. It scans the index.
func copierBytes(r *replica.Replica) int64 { return r.KeyBytes() + keyOverhead*int64(r.Len()) }

// checkRoom returns an error unless the bytes that estimate returns fit into the memory limit. Without a limit it does
// not call estimate.
func checkRoom(e *env.Env, estimate func() int64) error {
	limit := e.InUse().MemoryLimit
	if limit == 0 {
		return nil
	}
	if need := estimate(); need > limit {
		return fmt.Errorf("its items and their copies need %d MiB until the change is complete: raise memory-limit for that time", need>>20+1)
	}
	return nil
}

// usage returns the bytes of the replicas that the manager serves.
func (mgr *common) usage() (bytes int64) {
	for sh := range mgr.table().Serving() {
		bytes += sh.Replica.Usage()
	}
	return bytes
}

// checkGrowth returns an error if the replicas of the manager and some other bytes have outgrown the memory limit.
func (mgr *common) checkGrowth(other int64) error {
	limit := mgr.env.InUse().MemoryLimit
	if limit > 0 && mgr.usage()+other > limit {
		return fmt.Errorf("the items and their copies have outgrown %d MiB: raise memory-limit until the change is complete", limit>>20)
	}
	return nil
}

// hotCacheOf returns the bytes of the hot cache of the only shard. During a resharding over pebble, the memtables of the
// new shards take that memory.
func (r *resharder) hotCacheOf(c *config.Config) int64 {
	if r.current.Load() == nil || kvadapter.PebbleMemory(c.Backend) == 0 {
		return c.HotCache
	}
	return max(c.HotCache-kvadapter.PebbleMemTableBytes, 0)
}

// setCurrent begins the participation in an attempt, or ends it if p is nil. r.mu is held.
func (r *resharder) setCurrent(p *participation) {
	r.current.Store(p)
	r.shards.root().Replica.ResizeHot(r.hotCacheOf(r.env.InUse()))
}
