package proxy

import (
	"context"
	"time"
)

// deadline applies [Options.Timeout] to a session. That time counts from the last input, and begins anew whenever a controller
// responds or the client gets output. So it does not limit the length of a pipeline, and a client that reads slowly does not use it up.
type deadline struct {
	// ctx ends when the commands in flight are given up: at the timeout, or when running ends. A restart may replace it.
	ctx     context.Context
	running context.Context // ends when the proxy no longer waits for its sessions
	timeout time.Duration   // 0 if there is none

	cancel    context.CancelFunc // of ctx; nil while that is running
	timer     *time.Timer        // calls cancel; nil if it has done so
	isTicking bool
}

func newDeadline(running context.Context, timeout time.Duration) deadline {
	return deadline{ctx: running, running: running, timeout: timeout}
}

// isOverdue reports whether the timeout has passed.
func (d *deadline) isOverdue() bool {
	return d.timeout > 0 && d.ctx.Err() != nil && d.running.Err() == nil
}

// stopClock is called before the session waits for its client.
func (d *deadline) stopClock() {
	if d.isTicking && !d.timer.Stop() {
		d.timer = nil
	}
	d.isTicking = false
}

// restartClock gives the commands their whole time.
func (d *deadline) restartClock() {
	if d.timeout == 0 {
		return
	}
	d.stopClock()
	d.isTicking = true
	if d.timer != nil {
		d.timer.Reset(d.timeout)
		return
	}
	d.ctx, d.cancel = context.WithCancel(d.running)
	d.timer = time.AfterFunc(d.timeout, d.cancel)
}

// releaseClock is called at the end of the session.
func (d *deadline) releaseClock() {
	d.stopClock()
	if d.cancel != nil {
		d.cancel()
	}
}
