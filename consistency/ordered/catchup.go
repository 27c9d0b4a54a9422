package ordered

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// catchUp ends Engine.returning once this member has all that was committed during its absence. That it knows a leader
// says nothing: heartbeats do not tell how far behind it is, or that a snapshot will follow. The member also
// waits for the leader's time, as its items may have expired meanwhile.
func (e *Engine) catchUp() {
	if !e.poll(e.passesBarrier) || !e.poll(e.knowsExpiry) {
		return
	}
	e.loop.post(func(*group.Core) {
		e.replica.Index.ResumeAfter(e.machine.State.Version)
		e.status.Store(e.core.Status()) // the last one may be from before a snapshot
		e.returning.Store(false)
	})
}

func (e *Engine) passesBarrier() bool {
	return e.core.Serving() && e.await(group.Request{Call: new(attune.Call), Kind: group.Barrier}) == nil
}

func (e *Engine) knowsExpiry() bool {
	knows, _ := ask(e.ctx, e, (*group.Core).KnowsExpiry) // false once the engine is closed
	return knows
}

// poll waits until done returns true. It returns false if the engine is closed first.
func (e *Engine) poll(done func() bool) bool {
	for !done() {
		if !sleep.For(e.ctx, 10*time.Millisecond) {
			return false
		}
	}
	return true
}
