package serverstate

import (
	"context"
	"sync"
	"sync/atomic"
)

// Tasks are the background tasks of a server, such as probing it or asking for its limits.
type Tasks struct {
	mu      sync.Mutex // held while a task is added, and by close
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (e *Tasks) open() { e.ctx, e.cancel = context.WithCancel(context.Background()) }

// Context returns a context that ends with Close.
func (e *Tasks) Context() context.Context { return e.ctx }

// Start calls fn in a goroutine, and reports true, unless e is closed.
func (e *Tasks) Start(fn func(context.Context)) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx.Err() != nil {
		return false
	}
	e.running.Go(func() { fn(e.ctx) })
	return true
}

// Run starts fn unless the flag running shows that fn is running already. The flag stays set until fn returns.
func (e *Tasks) Run(running *atomic.Bool, fn func(context.Context)) {
	if !running.Swap(true) {
		e.Start(func(ctx context.Context) {
			defer running.Store(false)
			fn(ctx)
		})
	}
}

// Close cancels all tasks and waits for them. No task starts afterwards.
func (e *Tasks) Close() {
	e.mu.Lock()
	e.cancel()
	e.mu.Unlock()
	e.running.Wait()
}
