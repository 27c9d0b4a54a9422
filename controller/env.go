package controller

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/internal/budget"
)

// env is what all parts of a controller share: settings, log, lifetime, cluster, the budget, and the
// counters of commands. It refers to none of the parts.
type env struct {
	cfg     Config                 // at the start
	conf    atomic.Pointer[Config] // see inUse
	log     *zap.Logger
	started time.Time
	budget  *budget.Budget
	// cluster is set while the engine still joins or bootstraps it, and later.
	cluster atomic.Pointer[cluster.Cluster]

	ctx       context.Context // ends with the controller; commands use it
	cancel    context.CancelCauseFunc
	watching  sync.WaitGroup          // goroutines that end with ctx
	opened    atomic.Bool             // Open is done: before, only the admin address answers
	draining  atomic.Bool             // new commands are rejected
	abortOpen context.CancelCauseFunc // ends Open
	fatal     chan error              // capacity 1

	stripes       stripes
	fallbackReads atomic.Uint64
}

// inUse returns the configuration in use: that of Open, or of the last Reconfigure. It is never
// modified; callers that need two values of it call this once.
func (e *env) inUse() *Config { return e.conf.Load() }

// monitorFatal stops the controller when fatal delivers a reason.
func (e *env) monitorFatal(fatal <-chan error) {
	e.watching.Go(func() {
		select {
		case err := <-fatal:
			e.mustStop(err)
		case <-e.ctx.Done():
		}
	})
}

// mustStop delivers a reason on Fatal, and aborts Open if it is still in progress.
func (e *env) mustStop(err error) {
	e.abortOpen(err)
	select {
	case e.fatal <- err:
	default: // it has a reason already
	}
}

// stalled returns when no fault pauses this controller, or it stops.
func (e *env) stalled() {
	c := e.cluster.Load()
	for c != nil && c.Paused() && !e.draining.Load() {
		time.Sleep(10 * time.Millisecond)
	}
}
