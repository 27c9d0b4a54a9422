package values

import (
	"context"
	"time"
)

const (
	HotOverhead = hotOverhead
	HotShare    = hotShare
	SweepChunk  = sweepChunk
)

var NewHot = newHot

func (h *Hot) SetFull() { h.evicted.full.Store(true) }

// Each of these takes one step of the background work for cache servers.

func Sweep(ctx context.Context, st Store) (int64, error) {
	return st.(*servers).cleaner.sweepExpirer(ctx)
}
func Audit(ctx context.Context, st Store) error { return st.(*servers).auditor.audit(ctx) }
func RenewAll(ctx context.Context, st Store) bool {
	k := &st.(*servers).renewer
	left := 0
	for r := range k.eachServer {
		r.nextRetry = time.Time{}
		k.sendDue(ctx, r)
		left += r.len()
	}
	return left == 0
}

// LimitRenewals sets how many renewals may wait.
func LimitRenewals(st Store, n int) { st.(*servers).renewer.limit = n }

func AuditEmptied(ctx context.Context, st Store) { st.(*servers).auditor.auditEmptied(ctx) }
