package route

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/controller/warmfrom"
)

// oldFleet is the warm-from state of a sub-batch. The controller that executes the sub-batch also talks to the old
// servers, because storing a value from them needs the replica.
type oldFleet struct {
	fleet    *warmfrom.Fleet // nil without warm-from
	keyspace *keyspace.Keyspace

	asked int // the misses before this index were looked up
	again int // the misses before this index may not be looked up a second time
	// removed and err are the outcome of [warmfrom.Shard.Prepare] for the writes in scratch.
	removed uint32
	err     error
}

// readThrough is the executor's Fill. It looks up the current miss, and later ones up to the next write, in the old
// fleet. Each miss is looked up once, and once more if another controller was about to store the item.
func (sub *subBatch) readThrough(claimed bool) bool {
	o, next := &sub.old, len(sub.results)
	old, keys := o.fleet.For(sub.local, o.keyspace), []attune.Key{sub.ops[next].Key}
	switch {
	case !o.fleet.Namespace().Contains(keys[0].Text):
		return false
	case next >= o.asked:
		end := min(len(sub.ops), next+shard.BatchSize)
		for o.asked = next + 1; o.asked < end && shard.IsRead(&sub.ops[o.asked]); o.asked++ {
			if key := sub.ops[o.asked].Key; !old.Has(key) {
				keys = append(keys, key)
			}
		}
	case claimed && next >= o.again:
		o.again = next + 1
	default:
		return false
	}
	old.Warm(keys, sub.exec.Call.Done)
	return true
}

// prepareOldFleet begins to prepare the old fleet for the writes in scratch.
func (sub *subBatch) prepareOldFleet() {
	o, done := &sub.old, sub.exec.Call.Done
	sub.waits = forOldFleet
	o.fleet.For(sub.local, o.keyspace).Prepare(sub.scratch.Ops, func(removed uint32, err error) {
		o.removed, o.err = removed, err
		done()
	})
}

// writePrepared executes the writes for which the old fleet is prepared, and reports whether their results are
// available.
func (sub *subBatch) writePrepared() bool {
	sub.waits = forWrites
	if sub.old.err != nil {
		sub.exec.FailWrites(sub.old.err)
		return true
	}
	warmfrom.Adapt(sub.scratch.Ops)
	return sub.exec.Write()
}
