package server

import (
	"sync"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/route"
	"github.com/attunekv/attune/controller/shard"
	"github.com/attunekv/attune/protocol"
)

// Every connection may have a batch of shard.BatchSize commands, and highWater bytes of results. If each batch costs a
// round trip to a peer, a session borrows memory for a longer batch from the budget for replies. If that budget is used
// up, the session takes more round trips.

const (
	// longInput is the size of a borrowed input buffer.
	longInput = 1 << 20
	// commandCost is the memory that a command of a batch takes.
	commandCost = int(unsafe.Sizeof(protocol.Request{}) + unsafe.Sizeof(attune.Op{}) + unsafe.Sizeof(attune.Result{}))
)

// borrowable returns how many bytes the session could borrow now.
func (s *session) borrowable() int {
	if s.queues == nil {
		return 0
	}
	return int(max(s.env.Budget.Replies.Free(), 0))
}

// borrow takes bytes from the budget for replies, and reports whether they were available.
func (s *session) borrow(bytes int) bool {
	if s.queues == nil || !s.env.Budget.Replies.Take(int64(bytes)) {
		return false
	}
	s.borrowed += bytes
	return true
}

// repay returns bytes to the budget.
func (s *session) repay(bytes int) {
	if bytes > 0 {
		s.env.Budget.Replies.Add(int64(-bytes))
		s.borrowed -= bytes
	}
}

// batchesCostRoundTrips reports whether a longer batch is worth its memory. The batch must not be empty.
func (s *session) batchesCostRoundTrips() bool {
	if !s.routed || s.old != nil { // oldReads can track only shard.BatchSize commands
		return false
	}
	if table := s.gate.Table(); !table.Sharded() {
		// With one shard, all reads that were received together share a barrier.
		last := &s.work.batch[s.n-1]
		writes := last.Kind == protocol.Op && !shard.IsRead(&last.Op)
		if !writes || table.Root.Group == nil {
			return false
		}
	}
	return s.env.Cluster.Load().HasPeers()
}

var (
	longBatches = sync.Pool{New: func() any { return &commands{batch: make([]protocol.Request, 4*shard.BatchSize)} }}
	longInputs  = sync.Pool{New: func() any { return new([longInput]byte) }}
)

// extendBatch reports whether the batch, which has at least maxBatch commands, can take another command. It grows the
// batch if necessary and possible.
func (s *session) extendBatch() bool {
	w := s.work
	switch {
	case s.maxBatch < shard.BatchSize, w.small:
		return false
	case s.n < len(w.batch):
		return true
	case s.start == s.end, s.n == route.MaxBatch, !s.batchesCostRoundTrips():
		return false
	case w.short != nil:
		if !s.borrow(s.n * commandCost) {
			return false
		}
		longer := make([]protocol.Request, 2*s.n)
		copy(longer, w.batch)
		w.batch = longer
		return true
	}
	long := longBatches.Get().(*commands)
	if !s.borrow(len(long.batch) * commandCost) {
		longBatches.Put(long)
		return false
	}
	swapRequests(long.batch, w.batch[:s.n])
	w.commands, *long = *long, w.commands
	w.short = long
	return true
}

// extendInput reports whether more input should be read before the batch is executed, because the last read may have
// left input in the socket. If the input buffer is full, extendInput borrows a larger one.
func (s *session) extendInput() bool {
	w := s.work
	if !s.unread || s.secure || s.n == 0 || s.maxBatch < shard.BatchSize || !s.batchesCostRoundTrips() {
		return false
	}
	s.unread = false
	if s.end < len(w.in) {
		return true
	}
	if w.shortIn != nil || !s.borrow(longInput) {
		return false
	}
	long := longInputs.Get().(*[longInput]byte)[:]
	s.start, s.end = 0, copy(long, w.in[s.start:s.end])
	w.in, w.shortIn = long, w.in // the batch still points into the short buffer
	return true
}

// shrink returns the borrowed parts of an empty workspace to their pools.
func (w *workspace) shrink() {
	if long := w.short; long != nil {
		w.commands, *long = *long, w.commands
		w.short = nil
		longBatches.Put(long)
	}
	if w.shortIn != nil {
		longInputs.Put((*[longInput]byte)(w.in))
		w.in, w.shortIn = w.shortIn, nil
	}
}
