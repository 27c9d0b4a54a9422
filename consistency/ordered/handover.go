package ordered

import (
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/wire"
)

// PassValues returns when one of the members has all values of this replica. A member that has the whole log may still
// lack values, if its cache servers were down or have restarted. It returns the errors of all members if none has taken
// the values.
func (e *Engine) PassValues(ctx context.Context, members []uint64) (failed error) {
	for _, id := range members {
		_, err := e.cluster.CallWhileResponding(ctx, id, wire.CallTakeOver, nil, time.Time{})
		if err == nil || errors.Is(err, cluster.ErrNoHandler) { // releases up to 9097e16 cannot be asked
			return nil
		}
		failed = errors.Join(failed, err)
	}
	return failed
}

// serveTakeOver answers the call of PassValues.
func (e *Engine) serveTakeOver(ctx context.Context, from uint64, _ []byte) ([]byte, error) {
	return nil, e.backfiller.TakeOver(ctx, from, true)
}
