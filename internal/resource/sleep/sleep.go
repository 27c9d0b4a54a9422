// Package sleep waits for a time, but not beyond the end of a context.
package sleep

import (
	"context"
	"time"
)

// For waits until d has passed or ctx ends. It returns false if ctx has ended.
func For(ctx context.Context, d time.Duration) bool {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
	return ctx.Err() == nil
}
