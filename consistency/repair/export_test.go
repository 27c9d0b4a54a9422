package repair

import (
	"context"
	"time"
)

// Pass fetches the missing values from the first peer that can list its keys.
func (f *Backfiller) Pass(ctx context.Context) error {
	return f.fillFromAny(ctx, f.peers(), new(Arrival), missingValues)
}

// Timeout returns how long a peer may take.
func (f *Fetcher) Timeout() time.Duration { return f.timeout }

// Rounds returns how often the peers were asked.
func (f *Fetcher) Rounds() int64 { return f.asked.Load() }
