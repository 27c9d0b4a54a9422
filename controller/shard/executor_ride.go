package shard

import (
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/readrule"
	"github.com/attunekv/attune/internal/report/failure"
)

// At linearizable and sequential, the reads between two writes *ride* with these to the leader, which decides all ops in their
// order. So reads and writes that alternate take one request. Reads before the first write take the usual barrier, and
// those after the last one need none: see wrote.

const (
	maxRiders     = 4 * BatchSize // reads in one request
	maxRiderBytes = 8 << 10       // for a larger value, a round trip costs less than the detour over the leader
)

// AddRead appends op to Scratch.Ops if it is a read that may ride with the gathered writes, of which there must be one. It returns
// false otherwise. The caller ends the gathering with EndWrites.
func (x *Executor) AddRead(op *attune.Op, rule *readrule.Rule) bool {
	if !x.mayRide(op, rule) {
		return false
	}
	size := x.shard.SizeOf(&op.Key)
	if size > min(maxRiderBytes, x.bound.returnable) {
		return false
	}
	x.bound.riders++
	x.bound.returnable -= size
	rider := *op
	rider.Mode |= attune.NoBump // see noteRiders
	x.Scratch.Ops = append(x.Scratch.Ops, rider)
	return true
}

func (x *Executor) mayRide(op *attune.Op, rule *readrule.Rule) bool {
	sh, first := x.shard, &x.Scratch.Ops[0]
	// The leader would hold up the writes while it fetches values from a cache server or a disk.
	isAtHand := sh.Group != nil && !sh.Remote && x.Fill == nil
	hasNoRule := !rule.Demands() && !rule.WantsAge && sh.fresh.policy.Load() == nil
	fitsWrites := first.Verb != attune.Flush && !first.Attempt.Repeat && first.Numbered() == op.Numbered()
	hasRoom := x.bound.riders < maxRiders && !x.bound.mayGrowValues && !x.ridersRefused
	isPlain := IsRead(op) && op.IsRepeatableRead() && !op.Mode.Has(attune.NoBump)
	return isPlain && isAtHand && hasNoRule && fitsWrites && hasRoom
}

// EndWrites takes the reads after the last write out of Scratch.Ops.
func (x *Executor) EndWrites() {
	for ops := &x.Scratch.Ops; IsRead(&(*ops)[len(*ops)-1]); x.bound.riders-- {
		*ops = (*ops)[:len(*ops)-1]
	}
}

// refusedRiders reports whether the engine has executed nothing of a request with riders, for a reason that need not concern all of
// its ops. A full disk, for example, refuses neither reads nor deletes.
func (x *Executor) refusedRiders() bool {
	results := x.Scratch.Results[:len(x.Scratch.Ops)]
	if x.bound.riders == 0 || slices.ContainsFunc(results, func(res attune.Result) bool { return res.Status != attune.Failed }) {
		return false
	}
	f := failure.Find(results[0].Err.Error())
	return f != nil && f.Outcome != failure.Unknown && !f.OfShard()
}

// noteRiders makes the reads that the leader has decided count as uses of the local items, as other reads do.
func (x *Executor) noteRiders() {
	replica := x.shard.Replica
	if x.bound.riders == 0 || replica.Index.Installing() != nil {
		return
	}
	for i := range x.Scratch.Ops {
		op, res := &x.Scratch.Ops[i], &x.Scratch.Results[i]
		if !IsRead(op) || res.Status != attune.Hit {
			continue
		}
		// A later write of the request may have replaced the item.
		if replica.Peek(op.Key, false).Version == res.Item.Version {
			local := replica.Peek(op.Key, true)
			res.Item.Fetched, res.Item.Accessed = local.Fetched, local.Accessed
		}
	}
}
