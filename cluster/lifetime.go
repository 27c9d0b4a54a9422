package cluster

import (
	"context"
	"sync"
)

// lifetime is the time from Open to Close, with the goroutines that Close waits for.
type lifetime struct {
	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	mu     sync.Mutex // serializes start and end
	// wg counts the goroutines. Open, and goroutines that wg already counts, may add to it directly instead of calling
	// start.
	wg sync.WaitGroup
}

func newLifetime() *lifetime {
	l := new(lifetime)
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// start runs fn on a new goroutine. After end it returns false, and fn does not run.
func (l *lifetime) start(fn func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return false
	}
	l.wg.Go(fn)
	return true
}

// end tells the goroutines to return. From then on wg may be waited for.
func (l *lifetime) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cancel()
}
