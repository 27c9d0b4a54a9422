package kvadapter

import (
	"context"
	"sync"
	"sync/atomic"
)

// tasks are short background tasks, such as asking a server for its limits.
type tasks struct {
	mu      sync.Mutex // held while one is added, and by close
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
}

func (e *tasks) open() { e.ctx, e.cancel = context.WithCancel(context.Background()) }

// run calls fn in a goroutine, unless running is set, because one does already, or e is closed.
func (e *tasks) run(running *atomic.Bool, fn func(context.Context)) {
	if running.Swap(true) {
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx.Err() == nil {
		e.running.Go(func() {
			defer running.Store(false)
			fn(e.ctx)
		})
	}
}

// close cancels and awaits all. None starts after it.
func (e *tasks) close() {
	e.mu.Lock()
	e.cancel()
	e.mu.Unlock()
	e.running.Wait()
}
