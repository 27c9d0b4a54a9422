package repair

import "context"

// TakeOver returns when the backend has all values that the index names and a peer has. It may run beside a backfill.
// final means that the peer will delete its copy. A backend on disk is then checked for all keys, as the index does
// not know what it lacked before a restart. Errors: those of both backends, and of the connection.
func (f *Backfiller) TakeOver(ctx context.Context, from uint64, final bool) error {
	f.replica.CheckServers(ctx, 0)
	if err := f.replica.AwaitAudit(ctx); err != nil {
		return err
	}
	n, hashes := f.replica.Wanted()
	keys := selection{hashes: hashes}
	if final && f.replica.Durable() {
		keys = selection{all: true}
	}
	if n == 0 && !keys.all {
		return nil
	}
	if err := f.backfill(ctx, from, keys); err != nil || !f.replica.Durable() {
		return err
	}
	if err := f.replica.Queue().Drain(ctx); err != nil { // it may hold values of a read repair
		return err
	}
	return f.replica.Sync(ctx)
}
