package ordered

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/consistency/ordered/relay"
	"github.com/attunekv/attune/consistency/ordered/rounds"
	"github.com/attunekv/attune/internal/transport/wire"
)

// Rounds lets the engines of a controller's shards share their read-index rounds. The zero value is ready.
type Rounds struct {
	table rounds.Table

	mu    sync.Mutex    // guards the rest
	timer *time.Timer   // wakes the table
	alarm time.Duration // when the timer fires
}

// run flushes the table until stop is closed. Each engine calls it, so that the table is flushed as long as any
// engine runs.
func (r *Rounds) run(start time.Time, stop <-chan struct{}) {
	for {
		select {
		case <-r.table.Woken():
		case <-stop:
			return
		}
		// Yield so that runnable goroutines can add reads to these rounds.
		runtime.Gosched()
		now := time.Since(start)
		if next := r.table.Flush(now); next != 0 {
			r.wakeAt(start, now, next)
		}
	}
}

// wakeAt arranges for the table to be woken at the time at, or earlier. An early wakeup costs less than a timer for
// each round.
func (r *Rounds) wakeAt(start time.Time, now, at time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.timer == nil:
		r.timer = time.AfterFunc(at-now, r.table.Wake)
	case r.alarm <= time.Since(start) || at < r.alarm:
		r.timer.Reset(at - now)
	default:
		return
	}
	r.alarm = at
}

// sharer adapts an engine to [rounds.Group].
type sharer struct {
	*group.Quorum
	e      *Engine
	member *rounds.Member
	// These count the shared rounds and their reads. The status adds them to the core's counters.
	rounds, completed atomic.Uint64
}

// share adds the engine to the Rounds of its controller, until it is closed.
func (e *Engine) share(r *Rounds) {
	s := &sharer{Quorum: e.core.Quorum(), e: e}
	s.member = r.table.Join(e.cluster.Shard(), e.ident.ID, s)
	for _, kind := range []byte{wire.FrameQuestion, wire.FrameResponse} {
		e.cluster.Handle(kind, func(from uint64, body []byte) {
			s.member.Receive(time.Since(e.start), from, kind, body)
		})
	}
	if former := e.sharer.Load(); former != nil { // the engine had rounds of its own until it was adopted
		s.rounds.Store(former.rounds.Load())
		s.completed.Store(former.completed.Load())
	}
	e.sharer.Store(s)
	e.tasks.Go(func() {
		r.run(e.start, e.ctx.Done())
		s.member.Leave()
	})
}

// Send implements [rounds.Group].
func (s *sharer) Send(to uint64, kind byte, body []byte) bool {
	return relay.SendShared(s.e.cluster, to, cluster.Control, kind, body)
}

// Continue implements [rounds.Group]. It completes the reads at once if their read index is applied, and otherwise
// submits them to the core.
func (s *sharer) Continue(calls []*attune.Call, term, index uint64) {
	applied := s.e.machine.Applied()
	if index != 0 {
		s.rounds.Add(1)
	}
	if index == 0 || index > applied {
		for _, c := range calls {
			if s.e.submit(group.Request{Call: c, Kind: group.Barrier, Term: term, Index: index}) {
				c.Done()
			}
		}
		return
	}
	s.completed.Add(uint64(len(calls)))
	for _, c := range calls {
		c.Session.Seen, c.Session.Anchored, c.Err = max(c.Session.Seen, applied), true, nil
		c.Done()
	}
}
