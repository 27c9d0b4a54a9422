package route

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/admission"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/kvadapter"
)

// Demand returns what a client's write needs of admission, and the size in bytes of the value that it will return.
// Without a replica of the key, that size is taken to be guess.
func (t *Table) Demand(op *attune.Op, guess int) (w admission.Write, result int) {
	sh := t.Root
	if t.Sharded() {
		sh = t.replicaFor(op)
	}
	if sh != nil {
		w = sh.Demand(op)
		w.Quorum = !sh.Gossips()
	} else {
		w.Quorum = !t.Map.Spaces.Of(op.Key.Text).Gossips()
	}
	switch {
	case !shard.ReturnsValue(op):
	case sh != nil:
		result = sh.SizeOf(&op.Key)
	default:
		result = guess
	}
	// At every level a returned value comes from another controller: the leader, or the owner of the key.
	if w.Quorum || sh == nil || result > 0 {
		w.Window = bytesInTransit(op, t.Sharded()) + result
	}
	return w, result
}

// replicaFor returns the local replica that executes op by itself, or nil. The table must have a map.
func (t *Table) replicaFor(op *attune.Op) *shard.Shard {
	if op.Verb == attune.Flush {
		return nil
	}
	return t.Route(&op.Key)
}

// bytesInTransit returns how many bytes of the window a write takes on its way to other controllers.
//
// A value is copied into a frame and into a log entry. A Raft group bounds these copies in bytes, but takes at least two
// entries of any size. With many groups that is no bound for large values, so the window counts the copies.
func bytesInTransit(op *attune.Op, sharded bool) int {
	if sharded && len(op.Value) >= kvadapter.Large {
		return admission.Cost(op) + 2*len(op.Value)
	}
	return admission.Cost(op)
}
