package shard

import (
	"errors"
	"slices"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica"
)

// maxRepairsAhead is how many values a controller repairs ahead of their reads at a time. Peers reject calls beyond
// their memory budget. The values of one connection are those of one fetch, so fetchBytes bounds them.
const maxRepairsAhead = 256

// repair is one of several concurrent read repairs.
type repair struct {
	key  attune.Key
	lost attune.Item
	call attune.Call
	res  [1]attune.Result
}

// findRepair returns the repair of a key, or nil.
func findRepair(repairs []*repair, h attune.KeyHash) *repair {
	if i := slices.IndexFunc(repairs, func(r *repair) bool { return r.key.Hash == h }); i >= 0 {
		return repairs[i]
	}
	return nil
}

// repairLost is readRepair for a lost value. The other values that the same fetch has not found are repaired with it.
// As with a fetch, each read still takes its version from the index when it executes, so reads observe writes in order.
func (x *Executor) repairLost(op *attune.Op, lost attune.Item) (attune.Item, error) {
	a := x.Scratch.ahead
	if !x.shard.Remote || !x.shard.peers || x.overdue(&lost) {
		return x.readRepair(op, lost)
	}
	r := findRepair(a.repairs, op.Key.Hash)
	if r == nil {
		a.repairs = x.appendLost([]*repair{{key: op.Key, lost: lost}})
		x.beginRepairs(a.repairs)
		return attune.Item{}, nil
	}
	switch found := r.res[0].Item; {
	case r.lost.Version == lost.Version && r.call.Err != nil:
		return attune.Item{}, r.call.Err
	case found.Version != lost.Version: // the key was written meanwhile
		return x.readRepair(op, lost)
	default:
		found.Fetched, found.Accessed = lost.Fetched, lost.Accessed
		return found, nil
	}
}

// appendLost appends a repair for each value of a later read that the last fetch has not found, as far as
// maxRepairsAhead allows.
func (x *Executor) appendLost(repairs []*repair) []*repair {
	a, sh := x.Scratch.ahead, x.shard
	for i, key := range a.Keys {
		if !x.notFound(&a.Got[i]) || findRepair(repairs, key.Hash) != nil {
			continue
		}
		it := sh.Replica.Peek(key, false)
		if it.Stored != a.Got[i].Stored {
			continue
		}
		if sh.repairsAhead.Add(1) > maxRepairsAhead {
			sh.repairsAhead.Add(-1)
			break
		}
		repairs = append(repairs, &repair{key: key, lost: it})
	}
	return repairs
}

// notFound reports whether a fetch has left a value to read repair. It is false once the read has consumed got.
func (x *Executor) notFound(got *replica.Got) bool {
	if got.Err == nil {
		return got.Record.Stamp.Version != got.Stored
	}
	return errors.Is(got.Err, kvadapter.ErrNotFound) || x.repairable(got.Err)
}

// beginRepairs passes repairs to the engine. When all have ended, Call completes with the result of the first.
func (x *Executor) beginRepairs(repairs []*repair) {
	x.Call.Ops, x.Call.Res = nil, x.Scratch.results(1)
	x.pending = repairRequest
	sh, call, deadline := x.shard, &x.Call, x.deadline()
	var ended atomic.Int64
	done := func() {
		if n := int64(len(repairs)); ended.Add(1) == n {
			sh.repairsAhead.Add(1 - n)
			call.Res[0].Item, call.Err = repairs[0].res[0].Item, repairs[0].call.Err
			call.Done()
		}
	}
	for _, r := range repairs {
		r.call = attune.Call{Ctx: call.Ctx, Deadline: deadline, Done: done, Res: r.res[:]}
		if sh.Engine.ReadRepair(&r.call, r.key, r.lost) {
			done()
		}
	}
}
