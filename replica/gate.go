package replica

import (
	"context"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/failure"
)

// An install changes any number of entries, and no caller may see a part of it. It holds no lock meanwhile, but closes
// a gate: calls that need an entry wait there, while Stats and Ages go on. An engine announces an install that may
// take long, so that commands wait in AwaitInstall instead, which blocks no event loop and has a deadline.

// gate keeps all other goroutines away from the entries during one install.
type gate struct {
	opened chan struct{} // closed at the end of the install
	before counters      // the sum of all segments at its beginning
}

// gatedMutex is the lock of a segment.
type gatedMutex struct {
	inner sync.Mutex
	gate  *gate // guarded by inner; nil except during an install
}

// Lock locks m, after the end of any install.
func (m *gatedMutex) Lock() {
	for m.inner.Lock(); m.gate != nil; m.inner.Lock() {
		opened := m.gate.opened
		m.inner.Unlock()
		<-opened
	}
}

// Unlock unlocks m.
func (m *gatedMutex) Unlock() { m.inner.Unlock() }

// lockOrGate locks m and returns nil. During an install it returns the gate instead.
func (m *gatedMutex) lockOrGate() *gate {
	m.inner.Lock()
	g := m.gate
	if g != nil {
		m.inner.Unlock()
	}
	return g
}

// closeGate gives the caller all segments, as if it held their locks, until openGate.
func (x *index) closeGate() *gate {
	g := &gate{opened: make(chan struct{})}
	x.lockAll()
	defer x.unlockAll()
	for i := range x.segs {
		g.before.add(&x.segs[i].counters)
		x.segs[i].mu.gate = g
	}
	return g
}

func (x *index) openGate(g *gate) {
	for i := range x.segs {
		x.segs[i].mu.inner.Lock()
		x.segs[i].mu.gate = nil
	}
	x.unlockAll()
	close(g.opened)
}

// AnnounceInstall says that a long MergeAll or Swap is about to begin. EndInstall must follow before the next call.
func (r *Replica) AnnounceInstall() { r.installing.Store(new(make(chan struct{}))) }

// EndInstall ends the announcement of an install, if there is one.
func (r *Replica) EndInstall() {
	if ended := r.installing.Swap(nil); ended != nil {
		close(*ended)
	}
}

// Installing returns nil, unless an install is announced. It then returns a channel that EndInstall closes.
func (r *Replica) Installing() <-chan struct{} {
	if ended := r.installing.Load(); ended != nil {
		return *ended
	}
	return nil
}

// AwaitInstall waits for the end of an announced install, if there is one. Errors: [failure.CatchingUp] at the deadline
// of c; the cause of its context, or of ctx.
func (r *Replica) AwaitInstall(ctx context.Context, c *attune.Call) error {
	ended := r.Installing()
	if ended == nil {
		return nil
	}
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
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
