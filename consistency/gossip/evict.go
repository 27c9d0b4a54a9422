package gossip

import (
	"context"
	"runtime"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/room"
)

// hasCapacity reports whether the change of op may be stored. Only the eviction policy None rejects a change, and
// only after the expired and flushed items have been removed.
func (e *Engine) hasCapacity(op *attune.Op, c *attune.Change, now int64) bool {
	if e.replica.Policy.Evicts() {
		return true
	}
	fits := func() bool {
		old := e.replica.Peek(c.Key, false)
		return e.replica.Room.HasCapacity(op, c, &old, 0)
	}
	rest := e.excessToLeave(c)
	for !fits() {
		victim, ok := e.replica.Policy.Victim(c.Key.Hash)
		if !ok {
			return fits() // the search may have freed items itself
		}
		e.remove(&victim, now)
		if rest > 0 && e.replica.Room.Excess() <= rest {
			break
		}
	}
	return true
}

// smallExcess is the excess, in bytes, that is evicted at once by whoever finds it.
const smallExcess = 64 << 10

// excessToLeave returns how many bytes of the excess the write of c leaves to trim. If the excess is large, as after
// the limit was lowered, a write frees twice its own size, which is an estimate.
func (e *Engine) excessToLeave(c *attune.Change) int64 {
	rest := e.replica.Room.Excess() - 2*e.replica.Room.Footprint(len(c.Key.Text), c.Item.Size)
	if rest <= smallExcess {
		return 0
	}
	return rest
}

// evictFor evicts other items for the one that c has just written. It reports false if only that item is left and is
// too large.
func (e *Engine) evictFor(c *attune.Change, now int64) bool {
	if !e.replica.Room.Over() || e.evictDownTo(e.excessToLeave(c), c.Key.Hash, now) {
		return true
	}
	// If other items are left, a concurrent eviction has made room for a moment. In a pool the limit may be low
	// only until other replicas have evicted.
	return e.replica.Len() > 1 || e.replica.Values.Fits(int(e.replica.Room.Usage())) || !e.replica.Policy.Evicts()
}

// evictDownTo evicts items other than keep until the excess is at most rest bytes. The excess may grow meanwhile, so it
// stops after as many victims as would suffice at the beginning. It reports false if it has found no victim.
func (e *Engine) evictDownTo(rest int64, keep attune.KeyHash, now int64) bool {
	left := (e.replica.Room.Excess() - rest + smallExcess) / room.TombstoneBytes // no item is smaller
	for ; left > 0 && e.replica.Room.OverWith(-rest); left-- {
		items := e.replica.Len()
		victim, ok := e.replica.Policy.Victim(keep)
		if hasFreed := e.replica.Len() < items; !ok && !hasFreed {
			return false
		}
		if ok && e.replica.Room.Over() { // another writer may have made room meanwhile
			e.remove(&victim, now)
		}
	}
	return true
}

// trim evicts the excess that writes have left. The controller that executed a write usually evicts at once,
// so trim handles only an excess that is still there a tick later. All controllers may trim at the same time and
// select different items, so each evicts only its share, and checks again in the next tick. A new member leaves
// trimming to its peers until it knows which items are in use. It only frees the expired ones, which the sweep would
// find too late in a large index: they would exceed the limit, or count as missing if they came without values.
func (e *Engine) trim() {
	if e.uninformed.Load() {
		if agreed, ok := e.clock.Agreed(); ok {
			e.replica.FreeExpired(agreed)
		}
		return
	}
	over := e.replica.Room.Over()
	if over && e.over {
		e.trimShare()
	}
	e.over = over
}

// trimSteps is how many steps of smallExcess bytes trimShare takes even if peers are behind.
const trimSteps = 16

// trimShare evicts this controller's share of the excess, in steps between which commands are served. It ends early
// after sweepEvery, and if peers do not keep up with the evictions.
func (e *Engine) trimShare() {
	members := 1
	if !e.alone() {
		members = max(len(e.owners.Live()), 1)
	}
	excess, began := e.replica.Room.Excess(), time.Now()
	rest := max(excess-max(excess/int64(members), smallExcess), 0)
	for step := 0; e.replica.Room.OverWith(-rest) && time.Since(began) < sweepEvery; step++ {
		if step >= trimSteps && e.Room().Bytes <= 0 {
			return
		}
		if !e.evictDownTo(max(e.replica.Room.Excess()-smallExcess, rest), attune.KeyHash{}, e.Now()) {
			return
		}
		runtime.Gosched()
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
