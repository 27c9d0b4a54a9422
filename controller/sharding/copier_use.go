package sharding

import (
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// copiesSpread is the time in which copies usually reach all replicas of the target. A replica ignores the reads of its peers
	// for items that it does not have yet.
	copiesSpread = 50 * time.Millisecond
	// passUseTimeout bounds the delay of a piece.
	passUseTimeout = 5 * time.Second
)

// passUse tells the new shards which of the copied items were used in the source. A shard that has to evict would otherwise take them
// for unused. It gives up at an error, as the copies are complete without it.
func (m *migration) passUse() {
	targetMayEvict := m.isPiece() && m.evicts()
	if !targetMayEvict || len(m.copiers) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, passUseTimeout)
	defer cancel()
	sleep.For(ctx, copiesSpread)
	for _, c := range m.copiers {
		for reads := range c.readsOfUsed {
			began := time.Now()
			_, err := c.router.ExecuteAll(ctx, c.to, reads, passUseTimeout)
			if err != nil || !sleep.For(ctx, time.Since(began)) { // clients get half of the time
				return
			}
		}
	}
}

// readsOfUsed yields a read for each copied item that was used in the old shard, in batches of up to copyKeys.
func (c *copier) readsOfUsed(yield func([]attune.Op) bool) {
	var reads []attune.Op
	for text := range c.texts.all() {
		if key := c.old.Key(string(text)); c.old.Replica.WasUsed(key) {
			reads = append(reads, attune.Op{Verb: attune.Get, Mode: attune.Copy | attune.NoBump, Key: key})
		}
		if len(reads) == copyKeys {
			if !yield(reads) {
				return
			}
			reads = nil
		}
	}
	if len(reads) > 0 {
		yield(reads)
	}
}
