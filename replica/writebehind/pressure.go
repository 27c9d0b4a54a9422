package writebehind

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// level is a number of queued bytes, in eighths of the capacity.
type level int64

const (
	sendAt   level = 1  // records are sent without waiting for more
	slowAt   level = 2  // gossip writes wait, at all controllers
	behindAt level = 4  // a leader decides no writes
	fullAt   level = 8  // a follower takes no entries, and light gossip writes wait as long as heavy ones
	rejectAt level = 16 // gossip writes are rejected
	// rejectCheckedAt is where writes are rejected despite a Check. It leaves room for those of a peer that has begun
	// with an empty queue, and so checks none until that is full.
	rejectCheckedAt level = 20
	dropAt          level = 32 // records are dropped, as peers decide writes, too
)

// of returns the level in bytes, for a capacity in bytes.
func (l level) of(capacity int64) int64 { return capacity / 8 * int64(l) }

const (
	// noCeiling is the ceiling of a backend whose size has no bound.
	noCeiling = 1 << 50
	// leastCeiling is the lower bound, in bytes, of the queue capacity for a small [kvadapter.Bounded] backend.
	leastCeiling = 2 << 20
	// poll is how often a delayed replay checks whether the queue has capacity.
	poll = time.Millisecond
	// A rejection counts as recent for refusedFor: a backend that keeps rejecting records does so at shorter
	// intervals. Rejections are logged at most once per refusedEvery.
	refusedFor   = 3 * time.Second
	refusedEvery = 10 * time.Second
)

// Errors of writes that were not executed.
var (
	// ErrBehind means that the write timed out waiting for the backend to store earlier writes.
	ErrBehind = failure.BackendBusy
	// ErrRejected means that the backend stores nothing, and the queue cannot keep more records for it.
	ErrRejected = failure.BackendStalled
)

var (
	errOverrun = errors.New("backend overloaded")
	errClosed  = failure.ShuttingDown
	errStuck   = errors.New("backend rejects writes; replication is stalled")
)

// pressure is the backpressure state of a Queue.
type pressure struct {
	account  *budget.Account // counts the bytes of all queues
	ceiling  int64           // upper bound of the capacity of this queue, in bytes
	waiting  atomic.Int64    // bytes not sent yet, or rejected by a durable backend
	rejected atomic.Int64    // bytes rejected by any other backend
	deleting atomic.Int64    // the part of the bytes that belongs to deletions
	lost     atomic.Int64    // records that were dropped
	failing  atomic.Int64    // servers that store nothing

	seenSlow atomic.Bool   // Slow has returned true since the last signal on relieved
	relieved chan struct{} // capacity 1

	log      *zap.Logger
	refusal  atomic.Pointer[refusal] // the latest rejection
	loggedAt atomic.Int64            // when a rejection was last logged, unix nanoseconds
}

// refusal records when and why a backend rejected a record.
type refusal struct {
	at  time.Time
	why error
}

// Log sets the logger for rejected records. Call it before the first Put.
func (p *pressure) Log(log *zap.Logger) { p.log = log }

// Bytes returns the size of the records that the backend has not stored yet, overhead included.
func (p *pressure) Bytes() int64 { return p.waiting.Load() + p.rejected.Load() }

// Lost is how many records were dropped, as other controllers have them.
func (p *pressure) Lost() int64 { return p.lost.Load() }

// Behind reports whether so much is queued that this controller should execute no more writes. Changes of other
// controllers are still accepted while the queue has capacity. A backend that rejects records, instead of being
// slow, counts as behind only while none of its servers is marked as failing. After that, writes fail instead of
// waiting: see [Queue.Rejects].
func (p *pressure) Behind() bool {
	return p.exceeds(p.waiting.Load(), behindAt) || (p.Overloaded() && p.failing.Load() == 0)
}

// below returns by how much bytes of this queue are below a level, or a negative number. A queue may take the whole
// budget while the others do not need it. Once all queues together are above the level, each has only its share.
func (p *pressure) below(bytes int64, l level) int64 {
	return min(p.account.Room(bytes, l.of(p.account.Limit())), l.of(p.ceiling)-bytes)
}

func (p *pressure) exceeds(bytes int64, l level) bool { return p.below(bytes, l) < 0 }

// Room returns how many more bytes should be queued. It is 0 while the backend is Slow or Behind.
func (p *pressure) Room() int64 {
	if p.Slow() || p.Behind() {
		return 0
	}
	if p.recentRejection() != nil {
		return p.below(p.waiting.Load(), behindAt)
	}
	return p.below(p.waiting.Load(), slowAt)
}

// Overloaded reports whether the backend has rejected so many bytes that writes fail.
func (p *pressure) Overloaded() bool { return p.exceeds(p.rejected.Load(), fullAt) }

// Full is Behind for callers that cannot wait, with a higher limit.
func (p *pressure) Full() bool { return p.exceeds(p.waiting.Load(), fullAt) }

// FullOfDeletions reports whether deletions alone make the queue Full. Those that can be made later should then not
// be queued.
func (p *pressure) FullOfDeletions() bool { return p.exceeds(p.deleting.Load(), fullAt) }

// BusyDeleting reports whether so many deletions wait for cache servers that a sweep of the index should pause. Twice
// as many would make the writes of clients wait.
func (q *Queue) BusyDeleting() bool { return !q.durable && q.exceeds(q.deleting.Load(), sendAt) }

// AwaitShort paces writes in the background. It returns when the queue is far from making clients wait, or ctx ends.
func (q *Queue) AwaitShort(ctx context.Context) {
	for q.exceeds(q.waiting.Load(), sendAt) && ctx.Err() == nil && q.ctx.Err() == nil {
		time.Sleep(poll)
	}
}

// Overfull reports whether writes must be rejected. It bounds the queue of a backend that has stopped, as writes then
// proceed without Room.
func (p *pressure) Overfull() bool { return p.exceeds(p.waiting.Load(), rejectAt) }

// Slow reports whether the backend is overloaded, with a lower limit than Behind, but still stores records. Other
// controllers should then write less; they learn of it with a delay. A backend that rejects records may do so for
// days, and is not slow.
func (p *pressure) Slow() bool {
	if !p.isSlow() {
		return false
	}
	p.seenSlow.Store(true)
	return p.isSlow() // a batch that has ended in between has not signalled
}

// Relieved returns a channel that is signalled when the backend has stored so much that Slow is no longer true. Slow may
// also end without a signal, as when the queues of other shards shrink.
func (p *pressure) Relieved() <-chan struct{} { return p.relieved }

// noteProgress is called after each batch.
func (p *pressure) noteProgress() {
	if p.seenSlow.Load() && !p.isSlow() {
		p.seenSlow.Store(false)
		sleep.Wake(p.relieved)
	}
}

func (p *pressure) isSlow() bool {
	return (p.exceeds(p.waiting.Load(), slowAt) || p.Behind()) && p.recentRejection() == nil
}

// AwaitReplayCapacity paces the replay of a log at the start: it waits until q is not Behind, or is closed. It waits
// only for a durable backend, whose queue drops nothing. It does not wait for one that rejects records, or a controller
// with a full disk would never serve; the log bounds the queue then.
func (q *Queue) AwaitReplayCapacity() {
	for q.durable && q.Behind() && q.recentRejection() == nil && q.ctx.Err() == nil {
		time.Sleep(poll)
	}
}

// Rejects returns an error if a write of key must not begin: the queue is Overloaded, and the key's server is
// failing. A key that needs a [Queue.Check] counts as checked, up to a higher limit.
func (q *Queue) Rejects(key attune.Key) error {
	if !q.Overloaded() {
		return nil
	}
	if q.MustCheck(key) && !q.exceeds(q.rejected.Load(), rejectCheckedAt) {
		return nil
	}
	why := q.serverQueue(key).failing.Load()
	if why == nil {
		return nil
	}
	q.noteRejection(*why)
	return fmt.Errorf("%w: %w", ErrRejected, *why)
}

// Stuck returns why a durable backend stores nothing, if so much waits for it that the replica
// cannot follow its peers; else nil.
func (q *Queue) Stuck() error {
	if r := q.recentRejection(); r != nil && q.durable && q.Full() {
		return fmt.Errorf("%w: %w", errStuck, r.why)
	}
	return nil
}

// setFailing records why the server of l stores nothing. A nil error records that it stores records again.
func (q *Queue) setFailing(l *serverQueue, why error) {
	var p *error
	if why != nil {
		p = &why
	}
	switch old := l.failing.Swap(p); {
	case old == nil && p != nil:
		q.failing.Add(1)
	case old != nil && p == nil:
		q.failing.Add(-1)
	}
}

// noteRejection records that the backend rejects records, so that writes wait or fail. It logs that the
// first time, and then rarely.
func (p *pressure) noteRejection(err error) {
	now := time.Now()
	p.refusal.Store(&refusal{now, err})
	if last := p.loggedAt.Load(); now.UnixNano()-last > int64(refusedEvery) && p.loggedAt.CompareAndSwap(last, now.UnixNano()) {
		p.log.Error("the backend rejects values: writes wait or fail until it takes them", zap.Error(err))
	}
}

// recentRejection returns the latest rejection if it is no older than refusedFor, else nil.
func (p *pressure) recentRejection() *refusal {
	if r := p.refusal.Load(); r != nil && time.Since(r.at) <= refusedFor {
		return r
	}
	return nil
}
