package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/transfer"
)

// FetchMissing fetches the exact versions that save lacks from peers, and passes them to fn. It lists all keys of
// each peer, as the index has only hashes, and requests the values one by one; so it may take long, and ends with
// ctx. found is the number of fetched items. Errors: an error of fn, which ends the call; the cause of ctx;
// failures of peers.
func (f *Fetcher) FetchMissing(ctx context.Context, save *transfer.Save, fn func(key []byte, it attune.Item) error) (found int64, failed error) {
	ms, _ := f.peers()
	for _, m := range ms {
		if save.Missing() == 0 {
			break
		}
		var fnErr error // returned by fn
		err := eachKeys(ctx, f.cluster, f.replica, m.ID, nil, func(keys []attune.Key) error {
			for _, key := range keys {
				it, ok := save.Lacks(key)
				if !ok {
					continue
				}
				value, err := f.fetch(ctx, key, it)
				if err != nil {
					return err
				}
				it.Value = value
				if value == nil {
					continue
				}
				fnErr = save.Emit(key, it, fn)
				if fnErr != nil {
					return fnErr
				}
				found++
			}
			return nil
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
