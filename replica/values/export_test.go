package values

import "context"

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
func Audit(ctx context.Context, st Store) error   { return st.(*servers).auditor.audit(ctx) }
func RenewAll(ctx context.Context, st Store) bool { return st.(*servers).renewer.renewAll(ctx) }

func AuditEmptied(ctx context.Context, st Store) { st.(*servers).auditor.auditEmptied(ctx) }
