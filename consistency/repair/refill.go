package repair

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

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
		n, hashes := f.replica.Wanted()
		if n == 0 {
			return nil
		}
		if !m.Ready && failed == nil { // its index may still lack items that its servers have
			failed = errAbsent
		}
		err := f.pass(ctx, m, hashes)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			failed = fmt.Errorf("values could not be fetched from %s: %w", m.Name, err)
			f.log.Warn("values that the backend lacks could not be fetched; retrying", zap.String("from", m.Name), zap.Error(err))
		}
	}
	return failed
}
