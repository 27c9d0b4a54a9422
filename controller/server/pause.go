package server

import (
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/env"
)

// While the process is stopped, the kernel still accepts connections and commands. Their clients give up and continue
// at other controllers, so these commands would undo newer writes. That a client has closed its connection proves
// nothing: some close as soon as they have sent.
//
// So the server counts its pauses, and each connection and listener has the count at which it was last seen without
// input. While the two differ, writes are rejected.

const (
	// beatEvery is how often the server notes that it runs.
	beatEvery = 100 * time.Millisecond
	// leastPause is the shortest pause that counts, whatever op-timeout is. A busy machine causes shorter ones.
	leastPause = time.Second
	// settleTime is how long after a pause all input counts as late, where the socket cannot be inspected.
	settleTime = 500 * time.Millisecond
)

// pauses notices that the process has not run for longer than op-timeout. Its methods may be called concurrently.
type pauses struct {
	env  *env.Env
	beat atomic.Int64 // when the process last ran, as a duration since env.Started; 0 unless watch runs
	n    atomic.Uint64

	mu      sync.Mutex // guards resumed, and is held to change beat and n
	resumed time.Time
}

// watch notes that the process runs, and calls onResume after each pause, until the controller ends.
func (p *pauses) watch(onResume func()) {
	for seen := p.note(); env.Sleep(p.env.Ctx, beatEvery); {
		p.env.AwaitResume()
		if n := p.note(); n != seen {
			seen = n
			onResume()
		}
	}
}

// count returns the number of pauses so far. It reads the clock, as the caller may be the first to run after one.
func (p *pauses) count() uint64 {
	if gap := p.gapUntil(time.Since(p.env.Started)); gap > leastPause && p.isPause(gap) {
		return p.note()
	}
	return p.n.Load()
}

// gapUntil returns by how much the next beat is overdue at a time.
func (p *pauses) gapUntil(now time.Duration) time.Duration {
	beat := time.Duration(p.beat.Load())
	if beat == 0 {
		return 0
	}
	return now - beat - beatEvery
}

func (p *pauses) isPause(gap time.Duration) bool {
	timeout := p.env.InUse().OpTimeout
	return timeout > 0 && gap > max(timeout, leastPause)
}

// note records that the process runs, and returns the number of pauses.
func (p *pauses) note() uint64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Since(p.env.Started)
	if p.isPause(p.gapUntil(now)) {
		p.resumed = time.Now()
		p.n.Add(1) // before beat, as count reads them in the other order
	}
	p.beat.Store(int64(now))
	return p.n.Load()
}

// settled is count without a pause that has ended within settleTime.
func (p *pauses) settled() uint64 {
	if p.count() == 0 {
		return 0
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.resumed) < settleTime {
		return p.n.Load() - 1
	}
	return p.n.Load()
}

// freshness tells whether the input of a connection, or the backlog of a listener, may have waited through a pause.
type freshness struct {
	pauses *pauses
	after  uint64 // all input has arrived after this many pauses
}

func (f *freshness) late() bool { return f.after != f.pauses.count() }

// renew makes the input count as fresh, if a pause was noticed and isEmpty reports that none is left.
func (f *freshness) renew(isEmpty func() bool) {
	if n := f.pauses.n.Load(); n != f.after && isEmpty() {
		f.after = n
	}
}

// onResume makes the loops and the listeners look for input at once, or they would take later input for late.
func (srv *Server) onResume() {
	for _, l := range srv.loops {
		l.wake()
	}
	for _, l := range srv.listeners {
		setAcceptDeadline(l, time.Now())
	}
	srv.env.Log.Warn("this controller has not run for longer than op-timeout: writes that have waited meanwhile are rejected")
}

func setAcceptDeadline(l net.Listener, at time.Time) {
	if d, ok := l.(interface{ SetDeadline(time.Time) error }); ok {
		_ = d.SetDeadline(at) // it fails only if the listener is closed
	}
}
