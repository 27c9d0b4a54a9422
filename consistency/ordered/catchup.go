package ordered

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/ordered/group"
)

// catchUp ends Engine.returning once this member has all that was committed during its absence. That it knows a leader
// says nothing: heartbeats do not tell how far behind it is, or that a snapshot will follow.
func (e *Engine) catchUp() {
	for !e.core.Serving() || e.await(group.Request{Call: new(attune.Call), Kind: group.Barrier}) != nil {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-e.ctx.Done():
			return
		}
	}
	e.loop.post(func(*group.Core) {
		e.replica.Index.ResumeAfter(e.machine.State.Version)
		e.status.Store(e.core.Status()) // the last one may be from before a snapshot
		e.returning.Store(false)
	})
}
