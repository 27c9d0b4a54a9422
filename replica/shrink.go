package replica

import (
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// shrinkEvery is how often the cleaner checks whether a durable backend should return disk space.
const shrinkEvery = time.Second

// shrink has a [kvadapter.Compactor] return the space of removed items, if that is worth it. Errors: those
// of persisted and of the backend, the cause of ctx.
func (c *cleaner) shrink(ctx context.Context, persisted func(context.Context) error) error {
	store, ok := c.backend.(kvadapter.Compactor)
	if !ok {
		return nil
	}
	size := c.index.itemBytes()
	falling := size < c.lastSize-c.lastSize/100 // removals are in progress: one compaction is to serve all
	c.lastSize = size
	if !store.Wasteful(c.index.items.Load(), size) || falling {
		return nil
	}
	for range (len(c.dropped) + sweepChunk - 1) / sweepChunk {
		if _, err := c.delete(ctx, c.takeDropped(nil), persisted); err != nil {
			return err
		}
	}
	if c.missed.Swap(false) {
		if _, err := c.sweep(ctx, anyStamp, persisted); err != nil {
			return err
		}
	}
	return store.Compact(ctx)
}

// takeDropped appends keys that wait in dropped, up to sweepChunk in all.
func (c *cleaner) takeDropped(keys []attune.Key) []attune.Key {
	for len(c.dropped) > 0 && len(keys) < sweepChunk {
		keys = append(keys, attune.Key{Hash: <-c.dropped})
	}
	return keys
}

// itemBytes is the size of all keys and values.
func (x *index) itemBytes() (size int64) {
	for i := range x.segs {
		s := &x.segs[i]
		s.mu.Lock()
		size += s.bytes
		s.mu.Unlock()
	}
	return size
}
