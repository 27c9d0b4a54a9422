package replica

import (
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// A flush leaves a record to delete for every item. At full speed that takes the processors of all controllers and cache
// servers at once, just when clients fill the cache again. Nothing waits for it, as evictions take flushed items first.

// sweepLead is by how much a sweep may be ahead of its rate. Engines sweep at this interval.
const sweepLead = 100 * time.Millisecond

// sweep is the pass of Dead and Free.
type sweep struct {
	index.Pass
	resume atomic.Pointer[time.Time] // when it may go on; nil until it has met a flushed item
}

// SweepPaused reports whether [Replica.Dead] and [Replica.Free] should wait, to spare the cache servers.
func (r *Replica) SweepPaused() bool {
	resume := r.sweep.resume.Load()
	return r.queue.BusyDeleting() || (resume != nil && time.Now().Before(*resume))
}

// paceSweep counts the flushed items that the sweep has met.
func (r *Replica) paceSweep(flushed int) {
	if flushed > 0 && r.hasServers() {
		resume := time.Now().Add(r.budget.Flushed.Take(flushed) - sweepLead)
		r.sweep.resume.Store(&resume)
	}
}

func (r *Replica) hasServers() bool {
	_, managed := r.backend.(kvadapter.Managed)
	return managed
}
