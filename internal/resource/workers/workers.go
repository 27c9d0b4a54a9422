// Package workers runs short functions on goroutines that it uses again. A new goroutine begins with a small stack,
// which is copied several times while it grows; for a forwarded command that costs more than executing it.
package workers

import "sync"

// maxIdle bounds the goroutines that wait for work, and with them the memory of their stacks.
const maxIdle = 64

// Pool is a set of such goroutines. It does not bound how many run at once. The zero value is ready, and its methods
// may be called concurrently.
type Pool struct {
	mu     sync.Mutex
	idle   []chan func() // of the goroutines that wait, the most recent last
	closed bool

	running sync.WaitGroup
}

// Go calls fn on a goroutine of its own, without waiting for another function to return.
func (p *Pool) Go(fn func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	last := len(p.idle) - 1
	if last < 0 {
		p.running.Go(func() { p.work(fn) })
		return
	}
	p.idle[last] <- fn
	p.idle = p.idle[:last]
}

func (p *Pool) work(fn func()) {
	next := make(chan func(), 1)
	for fn != nil {
		fn()
		if !p.rest(next) {
			return
		}
		fn = <-next
	}
}

// rest adds a goroutine to the idle ones, and reports false if it is not needed.
func (p *Pool) rest(next chan func()) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.idle) == maxIdle {
		return false
	}
	p.idle = append(p.idle, next)
	return true
}

// Close returns when all functions have returned, and all goroutines have ended. Go must not be called meanwhile.
// Afterwards it uses a new goroutine for each function.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	for _, next := range p.idle {
		close(next)
	}
	p.idle = nil
	p.mu.Unlock()
	p.running.Wait()
}
