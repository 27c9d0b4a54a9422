package gossip

import (
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// hasCapacity reports whether the change of op may be stored. Only the eviction policy None rejects a change, and
// only after the expired and flushed items have been removed.
func (e *Engine) hasCapacity(op *attune.Op, c *attune.Change, now int64) bool {
	if e.replica.Eviction() != replica.None {
		return true
	}
	fits := func() bool {
		old := e.replica.Peek(c.Key, false)
		return e.replica.HasCapacity(op, c, &old, 0)
	}
	for !fits() {
		victim, ok := e.replica.Victim(c.Key.Hash)
		if !ok {
			return fits() // the search may have freed items itself
		}
		e.remove(&victim, now)
	}
	return true
}

// evictToFit evicts items until the replica is within its limit. It spares keep, the item that was just written, and
// reports false if only that item is left and is too large.
func (e *Engine) evictToFit(keep attune.KeyHash, now int64) bool {
	for e.replica.Over() {
		victim, ok := e.replica.Victim(keep)
		if !ok {
			// If other items are left, a concurrent eviction has made room for a moment. In a pool the limit may be low
			// only until other replicas have evicted.
			return e.replica.Len() > 1 || e.replica.Fits(int(e.replica.Usage())) || e.replica.Eviction() == replica.None
		}
		e.remove(&victim, now)
	}
	return true
}

// minTrim is the minimum number of bytes that trim frees in one tick, if the excess is that large.
const minTrim = 64 << 10

// trim evicts items after writes of other controllers. The controller that executed a write usually evicts at once,
// so trim handles only an excess that is still there a tick later. All controllers may trim at the same time and
// select different items, so each evicts only its share, and checks again in the next tick. A new member leaves
// trimming to its peers until it knows which items are in use.
func (e *Engine) trim() {
	over := e.replica.Over() && !e.uninformed.Load()
	if over && e.over {
		e.trimShare()
	}
	e.over = over
}

// trimShare evicts this controller's share of the excess.
func (e *Engine) trimShare() {
	excess := e.replica.Excess()
	rest := excess - max(excess/int64(max(len(e.owners.Live()), 1)), minTrim)
	for e.replica.Over() && e.replica.Excess() > rest {
		victim, ok := e.replica.Victim(attune.KeyHash{})
		if !ok {
			return
		}
		e.remove(&victim, 0)
	}
}

// removeAll applies removals that the replica proposed.
func (e *Engine) removeAll(_ context.Context, removals []attune.Change) {
	for i := range removals {
		e.remove(&removals[i], e.Now())
	}
}

// evict removes exactly version v of a key, if it is still there.
func (e *Engine) evict(h attune.KeyHash, v attune.Version, now int64) {
	e.remove(&attune.Change{Key: attune.Key{Hash: h}, Item: attune.Item{Deleted: true}, Prior: v}, now)
}
