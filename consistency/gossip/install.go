package gossip

import (
	"context"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/failure"
)

// At the causal level a transfer takes effect in one step, under all locks. During a large one, commands wait here and
// not for those locks: the event loops go on serving other shards, and op-timeout holds.

// installing returns nil, or a channel that is closed at the end of a large install.
func (e *Engine) installing() <-chan struct{} {
	if e.alone() {
		return nil
	}
	return e.core.Installing()
}

// awaitInstall waits until ended is closed. Errors: [failure.CatchingUp] at the deadline of c; the cause of its context,
// or of the engine's.
func (e *Engine) awaitInstall(c *attune.Call, ended <-chan struct{}) error {
	var deadline <-chan time.Time
	if !c.Deadline.IsZero() {
		deadline = time.After(time.Until(c.Deadline))
	}
	select {
	case <-ended:
		return nil
	case <-deadline:
		return failure.CatchingUp
	case <-c.Ctx.Done():
		return context.Cause(c.Ctx)
	case <-e.ctx.Done():
		return context.Cause(e.ctx)
	}
}

// writeAfterInstall is Write during a large install.
func (e *Engine) writeAfterInstall(c *attune.Call, ended <-chan struct{}) {
	if err := e.awaitInstall(c, ended); err != nil {
		failAll(c, err)
		c.Done()
	} else if e.Write(c) {
		c.Done()
	}
}
