package values

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/kvadapter"
)

// shrinkEvery is how often the cleaner checks whether a durable backend should return disk space.
const shrinkEvery = time.Second

// shrink asks a [kvadapter.Compactor] to release the disk space of removed items, if that is worthwhile. Errors:
// those of persisted and of the backend, the cause of ctx.
func (c *cleaner) shrink(ctx context.Context, persisted func(context.Context) error) error {
	store, ok := c.backend.(kvadapter.Compactor)
	if !ok {
		return nil
	}
	size := c.index.ItemBytes()
	falling := size < c.lastSize-c.lastSize/100 // removals are in progress: compact once, after them
	c.lastSize = size
	if !store.Wasteful(c.index.Items(), size) || falling {
		return nil
	}
	if err := c.deleteDropped(ctx, persisted); err != nil {
		return err
	}
	if c.missed.Swap(false) {
		if _, err := c.sweep(ctx, anyStamp, persisted); err != nil {
			return err
		}
	}
	return store.Compact(ctx)
}

// droppedKeys are the keys whose records wait to be deleted from a durable backend.
type droppedKeys struct {
	added chan struct{} // capacity 1

	mu     sync.Mutex // guards hashes; taken under the lock of a segment
	hashes []attune.KeyHash
}

// add queues a key. It returns false if reclaimQueue keys wait already.
func (d *droppedKeys) add(h attune.KeyHash) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.hashes) == reclaimQueue {
		return false
	}
	d.hashes = append(d.hashes, h)
	sleep.Wake(d.added)
	return true
}

func (d *droppedKeys) take() []attune.KeyHash {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := d.hashes
	d.hashes = nil
	return all
}

// deleteDropped deletes the records of the keys that wait in dropped. It returns the errors of delete.
func (c *cleaner) deleteDropped(ctx context.Context, persisted func(context.Context) error) error {
	hashes := c.dropped.take()
	for chunk := range slices.Chunk(hashes, sweepChunk) {
		keys := make([]stampedKey, len(chunk))
		for i, h := range chunk {
			keys[i].Hash = h
		}
		if _, err := c.delete(ctx, keys, persisted); err != nil {
			return err
		}
	}
	return nil
}
