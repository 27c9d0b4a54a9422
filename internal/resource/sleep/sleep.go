// Package sleep lets a goroutine wait for a time, and wakes one that waits for a channel.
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

// Wake wakes the goroutine that receives from c, and never blocks. If c has a capacity of 1, a wake-up stays pending while that
// goroutine is busy, and further ones are merged with it.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
