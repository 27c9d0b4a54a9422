package replica

import (
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// Resize changes Options.MemoryLimit and HotCache. If the usage exceeds the new limit, the engine evicts as usual;
// the hot cache shrinks at once. Calls must not overlap.
func (r *Replica) Resize(memoryLimit, hotCache int64) {
	r.Room.SetLimit(memoryLimit)
	r.Values.ResizeHot(hotCache)
}

// Protect is [policy.Policy.Protect]. Over an external backend it first lists all keys. Errors: those of [Replica.Scan].
func (r *Replica) Protect(ctx context.Context, selects func(key []byte) bool) error {
	if r.Immediate() {
		return r.Policy.Protect(selects, nil)
	}
	return r.Policy.Protect(selects, func(each func(attune.Key)) error {
		return r.Values.Keys(ctx, func(text []byte) bool {
			each(attune.Key{Text: text, Hash: r.Hash(text)})
			return true
		})
	})
}

// Dead advances a cyclic pass over the index by n entries, and appends to out a removal for each entry that is
// flushed, or expired at now (unix milliseconds). With tombstones it appends nothing: see Free. It ends early after
// one round, and never proposes an entry twice.
func (r *Replica) Dead(now int64, n int, out []attune.Change) []attune.Change {
	if r.Index.KeepsTombstones() {
		return out
	}
	at, floor := index.Time(now), r.Index.Floor()
	flushedItems := 0
	r.Index.Cycle(&r.sweep.Pass, n, func(_ *index.Segment, e *index.Entry, _ uint32) {
		flushed := e.Version() <= floor
		if flushed {
			flushedItems++
		}
		if flushed || (e.Expired(at) && !e.Claims(at)) {
			out = append(out, index.Removal(e.Hash(), e.Version()))
		}
	})
	r.paceSweep(flushedItems)
	return out
}

// IdleMissing proposes, in batches, the eviction of the idle items whose values are missing. It is for cache servers that
// have no room for them, so that is no loss of data. anyAge is as for [policy.Policy.Idle].
func (r *Replica) IdleMissing(ctx context.Context, anyAge bool, remove func(context.Context, []attune.Change)) {
	if !r.Room.Evicts() {
		return
	}
	for removals := range r.Missing.Items(ctx, r.Policy.Idle(anyAge)) {
		r.observeEvictions(ServersCrowded, removals...)
		remove(ctx, removals)
	}
}
