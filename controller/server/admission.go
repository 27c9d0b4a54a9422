package server

import (
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/internal/budget"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// Writes that wait for a quorum take longer as their number grows. If all were started at once, all would time out
// after their work was done. So batches are admitted only up to a window of bytes, which shrinks when they take too
// large a part of op-timeout. The same holds for writes that return values, such as gat, at every level: the leader or
// the owner of the key sends the value.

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
	most := w.env.Budget.PeerWindow()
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

// enterAdmission passes the rest of the batch through its window. It returns false if the session has to wait.
func (s *session) enterAdmission() bool {
	s.lapsed = false
	if s.queues == nil || !s.routed || s.busy {
		return true
	}
	d := s.demand()
	switch {
	case d.cost == 0:
		return true
	case !d.quorum:
		s.window = &s.queues.owners
	case d.cost <= lightBatch:
		s.window = &s.queues.light
	default:
		s.window = &s.queues.heavy
	}
	s.trips = d.runs
	return s.enterQueue(waitAdmission, d.cost)
}

// mustReenter reports whether the current command is a write that has lost its place in the window.
func (s *session) mustReenter(r *protocol.Request) bool {
	if !s.lapsed || r.Kind != protocol.Op || shard.IsRead(&r.Op) {
		return false
	}
	return s.unanswered == 0 && !s.routedBatch.Has(s.next)
}

// demand is what the writes of a batch need of a window. They are executed in runs, with reads between them.
type demand struct {
	cost   int // of the largest run, in bytes
	runs   int
	quorum bool // a write needs a quorum
}

// demand returns the demand of the commands that are not answered. It ends where their results will make the session
// wait for its client.
func (s *session) demand() (d demand) {
	table := s.gate.Table()
	run, results := 0, 0
	for i := s.next; i < s.n && results < shard.MaxWriteResults; i++ {
		r := &s.work.batch[i]
		if r.Kind != protocol.Op {
			continue
		}
		if shard.IsRead(&r.Op) {
			run = 0
			continue
		}
		quorum, result := needsQuorum(table, &r.Op), s.resultSize(table, &r.Op)
		if !quorum && result <= lightBatch {
			continue
		}
		if run == 0 {
			d.runs++
		}
		run += costOfWrite(&r.Op, result, table.Sharded())
		results += result
		d.cost, d.quorum = max(d.cost, run), d.quorum || quorum
	}
	return d
}

func needsQuorum(table *route.Table, op *attune.Op) bool {
	if !table.Sharded() {
		return table.Root.Group != nil
	}
	return !table.Map.Spaces.Of(op.Key.Text).Gossips()
}

// resultSize estimates the size of the value that a write returns. Without a replica of the key, it goes by the
// connection's earlier results.
func (s *session) resultSize(table *route.Table, op *attune.Op) int {
	if !shard.ReturnsValue(op) {
		return 0
	}
	if sh := table.Route(&op.Key); sh != nil {
		return sh.SizeOf(&op.Key)
	}
	return s.valueSize
}

// costOfWrite returns how many bytes of a window a write takes, if it returns a value of result bytes.
//
// On its way a value is copied into a frame and into a log entry. A Raft group bounds these copies in bytes, but takes
// at least two entries of any size. With many groups that is no bound for large values, so the window counts the copies.
func costOfWrite(op *attune.Op, result int, sharded bool) int {
	copies := 1
	if sharded && len(op.Value) >= kvadapter.Large {
		copies = 3
	}
	return writeCost + len(op.Key.Text) + copies*len(op.Value) + result
}

// leaveAdmission frees the session's share of its window for other batches, if the session was admitted.
func (s *session) leaveAdmission() {
	if t := &s.tickets.writes; t.cost > 0 {
		s.window.resize(t, s.trips, s.exec.Turn)
		s.window.leave(t, s.hasFailed(), s.exec.Turn)
	}
}
