package route

import (
	"cmp"
	"context"
	"sync"
	"time"
)

// At causal and eventual, a connection moves to another zone while the holder in its own zone is unavailable, and returns
// afterwards. Nothing forces the return, so it must not fail a command: if the nearer holder does not catch up in time, the
// command goes to the former holder.

// returnPause is how long no connection tries to return after one has failed to.
const returnPause = 10 * time.Second

// returnTimeout returns how long the nearer holder may take to catch up. opTimeout is 0 for no limit.
func returnTimeout(opTimeout time.Duration) time.Duration { return cmp.Or(opTimeout, time.Second) / 5 }

// returnLimit lets one sub-batch of a controller try to return at a time, so that a holder which cannot catch up delays
// only one sub-batch in each returnPause.
type returnLimit struct {
	mu        sync.Mutex
	running   bool
	notBefore time.Time
}

// begin reports whether an attempt may begin. If so, the caller must call end.
func (l *returnLimit) begin() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.running || time.Now().Before(l.notBefore) {
		return false
	}
	l.running = true
	return true
}

func (l *returnLimit) end(returned bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.running = false
	if !returned {
		l.notBefore = time.Now().Add(returnPause)
	}
}

// returnToZone makes the attempt that rt.returns has allowed. It reports whether the sub-batch has ended. If not, it is
// safe to send it to its former holder.
func (rt *Router) returnToZone(ctx context.Context, nearer uint64, sub *subBatch) (ended bool) {
	sub.returning = true
	left := rt.execute(ctx, nearer, []*subBatch{sub})
	sub.returning = false
	rt.returns.end(sub.at.holder == nearer)
	return len(left) == 0
}
