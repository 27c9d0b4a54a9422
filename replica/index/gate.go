package index

import (
	"context"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
)

// An install changes any number of entries, and no caller may see a part of it. It holds no lock meanwhile, but closes
// a gate: calls that need an entry wait there, while Stats and Ages go on. An engine announces an install that may
// take long, so that commands wait in AwaitInstall instead, which blocks no event loop and has a deadline.

// Gate keeps all other goroutines away from the entries during one install.
type Gate struct {
	opened chan struct{} // closed at the end of the install
	before Counters      // the sum of all segments at its beginning
}

// gatedMutex is the lock of a segment.
type gatedMutex struct {
	inner sync.Mutex
	gate  *Gate // guarded by inner; nil except during an install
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
func (m *gatedMutex) lockOrGate() *Gate {
	m.inner.Lock()
	g := m.gate
	if g != nil {
		m.inner.Unlock()
	}
	return g
}

// CloseGate gives the caller all segments, as if it held their locks, until openGate.
func (x *Index) CloseGate() *Gate {
	g := &Gate{opened: make(chan struct{})}
	x.LockAll()
	defer x.UnlockAll()
	for i := range x.segs {
		g.before.add(&x.segs[i].Counters)
		x.segs[i].gate = g
	}
	return g
}

// OpenGate ends the install that CloseGate has begun.
func (x *Index) OpenGate(g *Gate) {
	for i := range x.segs {
		x.segs[i].inner.Lock()
		x.segs[i].gate = nil
	}
	x.UnlockAll()
	close(g.opened)
}

// AnnounceInstall says that a long MergeAll or Swap is about to begin. EndInstall must follow before the next call.
func (x *Index) AnnounceInstall() { x.installing.Store(new(make(chan struct{}))) }

// EndInstall ends the announcement of an install, if there is one.
func (x *Index) EndInstall() {
	if ended := x.installing.Swap(nil); ended != nil {
		close(*ended)
	}
}

// Installing returns nil, unless an install is announced. It then returns a channel that EndInstall closes.
func (x *Index) Installing() <-chan struct{} {
	if ended := x.installing.Load(); ended != nil {
		return *ended
	}
	return nil
}

// AwaitInstall waits for the end of an announced install, if there is one. Errors: [failure.CatchingUp] at the deadline
// of c; the cause of its context, or of ctx.
func (x *Index) AwaitInstall(ctx context.Context, c *attune.Call) error {
	ended := x.Installing()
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

// LockUnlessInstalling locks m and returns true. During an install it returns false instead of waiting.
func (m *gatedMutex) LockUnlessInstalling() bool { return m.lockOrGate() == nil }
