package budget

import (
	"context"
	"io"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// Limiter limits the rate of some background work of a controller, in units such as bytes, so that it does
// not delay clients. A nil or zero Limiter limits nothing. Its methods may be called concurrently.
type Limiter struct {
	mu   sync.Mutex
	rate int64
	paid time.Time // when the rate will have allowed all units counted so far
}

// SetRate sets the units per second from now on; 0 is no limit.
func (l *Limiter) SetRate(rate int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if rate != l.rate {
		l.rate, l.paid = rate, time.Time{}
	}
}

// Take counts n units that were done, and returns how long to wait before the next ones.
func (l *Limiter) Take(n int) time.Duration {
	if l == nil {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.rate == 0 {
		return 0
	}
	now := time.Now()
	wait := max(l.paid.Sub(now), 0) + time.Duration(float64(n)/float64(l.rate)*float64(time.Second))
	l.paid = now.Add(wait)
	return wait
}

// minWait is the shortest time that a reader sleeps. Shorter delays accumulate until they exceed it.
const minWait = 5 * time.Millisecond

// Reader returns a reader of r that keeps to the rate, in bytes. If ctx ends while a read waits, the read returns the
// cause of ctx.
func (l *Limiter) Reader(ctx context.Context, r io.Reader) io.Reader { return &limited{l, ctx, r} }

type limited struct {
	*Limiter
	ctx context.Context
	r   io.Reader
}

func (l *limited) Read(b []byte) (int, error) {
	// Wait in steps, as the rate may be raised meanwhile.
	for wait := l.Take(0); wait > minWait; wait = l.Take(0) {
		if !sleep.For(l.ctx, min(wait, time.Second)) {
			return 0, context.Cause(l.ctx)
		}
	}
	n, err := l.r.Read(b)
	l.Take(n)
	return n, err
}
