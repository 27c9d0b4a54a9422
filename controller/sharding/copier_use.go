package sharding

import (
	"slices"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// copiesSpread is the time in which copies usually reach all replicas of the target. A replica ignores the reads of its peers
// for items that it does not have yet.
const copiesSpread = 50 * time.Millisecond

// passUse reads the copies of those items that were used in the old shard. A new shard that has to evict would otherwise take them
// for unused. It gives up at an error, as the copies are complete without it.
func (c *copier) passUse() {
	var used [][]byte
	for text := range c.texts.all() {
		if c.old.Replica.WasUsed(c.old.Key(string(text))) {
			used = append(used, text)
		}
	}
	if len(used) == 0 || !sleep.For(c.ctx, copiesSpread) {
		return
	}
	for texts := range slices.Chunk(used, copyKeys) {
		reads := make([]attune.Op, len(texts))
		for i, text := range texts {
			reads[i] = attune.Op{Verb: attune.Get, Key: c.old.Key(string(text))}
		}
		if _, err := c.router.ExecuteAll(c.ctx, c.to, reads, copyTimeout); err != nil {
			return
		}
	}
}
