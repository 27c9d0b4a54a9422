package repair

import (
	"context"
	"errors"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// errAbsent is why items stay in the index whose values no live peer has.
var errAbsent = errors.New("a controller that may have the missing values is absent or not ready")

// Refill is [Backfiller.Run] for cache servers: it runs a [replica.Refill] until ctx ends. allLive reports whether every
// member that may have values is alive. remove evicts the items whose values none of them has.
func (f *Backfiller) Refill(ctx context.Context, allLive func() bool, remove func(context.Context, []attune.Change)) {
	refill := replica.Refill{
		Replica: f.replica,
		Fetch:   func(ctx context.Context) error { return f.fetchWanted(ctx, allLive()) },
		Remove: func(ctx context.Context, removals []attune.Change) {
			remove(ctx, removals)
			f.evicted.Add(int64(len(removals)))
		},
	}
	refill.Run(ctx)
}

// fetchWanted implements [replica.Refill.Fetch].
func (f *Backfiller) fetchWanted(ctx context.Context, allLive bool) (failed error) {
	if !allLive {
		failed = errAbsent
	}
	for _, m := range f.peers() {
		none, err := f.fetchFrom(ctx, m)
		if none || ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if !m.Ready && failed == nil { // its index may still lack items that its servers have
			failed = errAbsent
		}
		if err != nil {
			failed = err
		}
	}
	return failed
}
