package gossip

import (
	"sync"
	"time"

	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/internal/report/failure"
)

// renewalWait is how long after the start of a renewal commands wait for it. They may run on an event loop, whose other
// connections wait with them.
const renewalWait = 500 * time.Millisecond

// renewal is the write of the journal's bound that is in progress.
type renewal struct {
	mu    sync.Mutex    // guards the rest
	done  chan struct{} // closed at its end; nil if none is in progress
	began time.Time
}

// renew keeps the journal's bound ahead of the clock. It reports false if the disk has failed, or takes too long.
func (e *Engine) renew() bool {
	r := &e.renewal
	r.mu.Lock()
	if r.done == nil {
		r.done, r.began = make(chan struct{}), time.Now()
		e.running.Go(e.writeBound)
	}
	done, left := r.done, renewalWait-time.Since(r.began)
	r.mu.Unlock()
	select {
	case <-done:
		return !e.died.Load()
	case <-time.After(left):
		return false
	}
}

func (e *Engine) writeBound() {
	if !e.died.Load() && e.ctx.Err() == nil {
		if err := e.core.Renew(); err != nil {
			e.die(err)
		}
	}
	r := &e.renewal
	r.mu.Lock()
	defer r.mu.Unlock()
	close(r.done)
	r.done = nil
}

// withinBound calls commit. If the clock has passed the journal's bound, it renews the bound and calls commit again.
func (e *Engine) withinBound(commit func() error) error {
	err := commit()
	// The first renewal may have read the clock before that has jumped.
	for renewals := 0; err == core.ErrBound && renewals < 2; renewals++ {
		if !e.renew() {
			return failure.DiskHangs
		}
		err = commit()
	}
	return err
}
