package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica"
)

// FetchMissing fetches the exact versions that save lacks from peers, and passes them to fn. It
// lists all keys of each peer, as the index has only hashes, and requests the values one
// by one; so it may take long, and ends with ctx. found is their number. Errors: fn's,
// which end it; the cause of ctx; failures of peers or the local backend.
func (f *Fetcher) FetchMissing(ctx context.Context, save *replica.Save, fn func(key []byte, it attune.Item) error) (found int64, failed error) {
	ms, _ := f.peers()
	for _, m := range ms {
		if save.Missing() == 0 {
			break
		}
		var fnErr error // by fn
		err := eachKeys(ctx, f.cluster, f.replica, m.ID, func(keys []attune.Key) error {
			lacking, items, err := save.Lacking(ctx, keys)
			for i, key := range lacking {
				a, err := f.Fetch(ctx, key, items[i])
				if err != nil {
					return err
				}
				if items[i].Value = a.Value; a.Value == nil {
					continue
				}
				if fnErr = save.Emit(key, items[i], fn); fnErr != nil {
					return fnErr
				}
				found++
			}
			return err
		})
		if fnErr != nil || ctx.Err() != nil {
			return found, err
		}
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", m.Name, err))
		}
	}
	return found, failed
}
