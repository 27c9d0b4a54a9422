package server

import (
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// Writes that wait for a quorum take longer as their number grows. If all were started at once, all would time out
// after their work was done. So batches are admitted only up to a window of bytes, which shrinks when they take too
// large a part of op-timeout.

const (
	// writeCost is the fixed cost of a write, in bytes. The sizes of its key and value are added to it.
	writeCost = 512
	// lightBatch is the largest cost, in bytes, of a batch that goes to the window for light writes.
	lightBatch = 2 << 10
	// leastWindow is the minimum size of a window, in bytes. It is also the initial size, as the links may be slow. The
	// maximum is half the limit of a peer's send queue.
	leastWindow = 1 << 20
)

// window is a queue whose limit adapts to the latency of batches.
type window struct {
	queue
	bytes budget.Account

	resizing sync.Mutex    // guards shrunk, and changes of the limit
	shrunk   time.Duration // when the limit last shrank
}

func (w *window) init(e *env.Env) {
	w.queue = queue{env: e, account: &w.bytes, stallTimeout: func() time.Duration { return e.InUse().OpTimeout }}
	w.bytes.SetLimit(leastWindow)
}

// resize adapts the window to the latency of a finished batch, which took the given number of round trips.
func (w *window) resize(t *ticket, trips int, at time.Time) {
	now, timeout := w.clock(at), w.timeout()
	took := (now - t.since) / time.Duration(trips)
	most := w.env.Budget.Peers.Limit() / 2
	slow, quick := took > timeout*2/5, w.bytes.Limit() != most && w.whenFull(took) < timeout/4
	if !slow && !quick {
		return
	}
	w.resizing.Lock()
	defer w.resizing.Unlock()
	switch {
	case quick:
		w.bytes.SetLimit(min(w.bytes.Limit()+t.cost/4, most))
	case t.since > w.shrunk: // older batches ran in a larger window
		w.bytes.SetLimit(max(w.bytes.Limit()/2, leastWindow))
		w.shrunk = now
	}
}

// whenFull estimates how long a batch would have taken in a full window. So a window on fast links grows before it is
// needed, and the writes for a shard whose leader hangs do not fill it at once.
func (w *window) whenFull(took time.Duration) time.Duration {
	if w.length.Load() > 0 {
		return took
	}
	return took * time.Duration(1+w.bytes.Limit()/max(w.bytes.Used(), 1))
}

// enterAdmission passes a new batch through its window. It returns false if the session has to wait.
func (s *session) enterAdmission() bool {
	if s.queues == nil || !s.routed || s.busy {
		return true
	}
	cost, runs := s.quorumWrites()
	if cost == 0 {
		return true
	}
	s.window, s.trips = &s.queues.heavy, runs
	if cost <= lightBatch {
		s.window = &s.queues.light
	}
	return s.enterQueue(waitAdmission, cost)
}

// quorumWrites finds the writes of the batch that need a quorum. They are executed in runs, with reads between
// them. It returns the cost of the largest run, and the number of runs.
func (s *session) quorumWrites() (cost, runs int) {
	table := s.gate.Table()
	if !table.Sharded() && table.Root.Group == nil {
		return 0, 0
	}
	run := 0
	for i := range s.n {
		r := &s.work.batch[i]
		switch {
		case r.Kind != protocol.Op:
		case shard.IsRead(&r.Op):
			run = 0
		case !table.Sharded() || !table.Map.Spaces.Of(r.Op.Key.Text).Gossips():
			if run == 0 {
				runs++
			}
			run += costOfWrite(&r.Op, table.Sharded())
			cost = max(cost, run)
		}
	}
	return cost, runs
}

// costOfWrite returns how many bytes of a window a write takes.
//
// On its way a value is copied into a frame and into a log entry. A Raft group bounds these copies in bytes, but takes
// at least two entries of any size. With many groups that is no bound for large values, so the window counts the copies.
func costOfWrite(op *attune.Op, sharded bool) int {
	copies := 1
	if sharded && len(op.Value) >= kvadapter.Large {
		copies = 3
	}
	return writeCost + len(op.Key.Text) + copies*len(op.Value)
}

// leaveAdmission frees the session's share of its window for other batches, if the session was admitted.
func (s *session) leaveAdmission() {
	if t := &s.tickets.writes; t.cost > 0 {
		s.window.resize(t, s.trips, s.exec.Turn)
		s.window.leave(t, s.hasFailed(), s.exec.Turn)
	}
}
