package repair

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/attunekv/attune/replica/values"
)

// Pass fetches the missing values from the first peer that can list its keys.
func (f *Backfiller) Pass(ctx context.Context) error {
	if o := f.search(ctx, query{scope: checked, sources: f.peers(), rate: f.rate}); !o.complete {
		return cmp.Or(o.failed, errors.New("there is no peer"))
	}
	return nil
}

// Timeout returns how long a peer may take.
func (f *Fetcher) Timeout() time.Duration { return f.timeout }

// Rounds returns how often the peers were asked.
func (f *Fetcher) Rounds() int64 { return f.asked.Load() }

// JudgeAll returns the positions of the values that the backfill would evict.
func (f *Fetcher) JudgeAll(ctx context.Context, ids ...values.ID) ([]int, error) {
	return f.judgeAll(ctx, ids)
}

// Served returns the bytes of the keys and values that the backfills of peers have requested.
func (f *Backfiller) Served() uint64 { return f.served.Load() }
