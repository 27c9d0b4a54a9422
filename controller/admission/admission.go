package admission

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/pressure"
)

const (
	// tickEvery is the interval at which queues are checked for stalls.
	tickEvery = 10 * time.Millisecond
	// memoryStallTimeouts is how long a queue for memory may make no progress, in op-timeouts of at least a second
	// each. The memory may be held for several round trips, or by a client that has lost packets.
	memoryStallTimeouts = 5
	// lightPatience is how long a light batch that needs no quorum waits in a stalled queue.
	lightPatience = 50 * time.Millisecond
)

// patienceWithin returns how much of a timeout a write that needs no quorum spends in a stalled queue. The rest is for
// its execution, which must end before those who wait for its part of the window are refused.
func patienceWithin(timeout time.Duration) time.Duration { return timeout * 4 / 5 }

// Admission has the queues of one controller. Its methods may be called concurrently, and take no lock while no ticket
// waits.
type Admission struct {
	budget    *budget.Budget
	opTimeout func() time.Duration
	started   time.Time
	shards    atomic.Int64 // counts the calls of NewShard
	waiting   atomic.Int64 // tickets in all queues

	workspaces, uploads queue
	receivers           receivers
	windows             [weights]window

	mu      sync.Mutex // guards the fields below, the lists of all queues, and the tickets in these lists
	active  []*queue   // the queues in which a ticket has waited since the last tick; while there are any, a tick is due
	history [pressure.Reasons]waits
}

// New returns the admission of a controller. opTimeout returns the setting in use, which is 0 if there is no timeout.
func New(b *budget.Budget, opTimeout func() time.Duration) *Admission {
	a := &Admission{budget: b, opTimeout: opTimeout, started: time.Now()}
	a.workspaces = queue{kind: forMemory, held: &b.Commands}
	a.uploads = queue{kind: forMemory, held: &b.Uploads}
	for w := range weights {
		a.windows[w].init(w)
	}
	return a
}

// Waiting returns how many tickets wait.
func (a *Admission) Waiting() int { return int(a.waiting.Load()) }

// Relieved is called by an engine whose room has grown. The engine may hold locks.
func (a *Admission) Relieved() {
	if a.Waiting() == 0 {
		return
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.clock(time.Now())
	for _, q := range a.active { // shards share memory, so the room of others may have grown, too
		a.serveLocked(q, now)
	}
}

// clock converts a time to a duration that fits an atomic.Int64. 0 is long ago.
func (a *Admission) clock(now time.Time) time.Duration { return now.Sub(a.started) + time.Hour }

// timeout returns op-timeout, or one second if it is disabled. Batches count as slow or fast relative to it.
func (a *Admission) timeout() time.Duration { return cmp.Or(a.opTimeout(), time.Second) }

// memoryPatience returns how long a queue for memory may make no progress.
func (a *Admission) memoryPatience() time.Duration {
	return memoryStallTimeouts * max(a.opTimeout(), time.Second)
}

// verdict is what happens to a ticket for which a queue has no bytes.
type verdict uint8

const (
	keepWaiting verdict = iota
	refuse              // its commands are not executed
	proceed             // its writes are executed without the bytes
)

// judge applies the rule for stalls to a ticket that waits in q.
func (a *Admission) judge(q *queue, t *Ticket, now time.Duration) verdict {
	timeout := a.timeout()
	patience, then := patienceWithin(timeout), proceed
	switch {
	case q.kind == forMemory:
		patience, then = a.memoryPatience(), refuse
	case q.kind == forWindow && t.writes.quorum && a.opTimeout() == 0:
		then = keepWaiting
	case q.kind == forWindow && t.writes.quorum:
		patience, then = timeout, refuse
	case q.weight == light && !q.critical():
		patience = min(patience, lightPatience)
	}
	still := q.stillFor(now)
	// Without a quorum, each admitted batch would take a whole op-timeout to fail, so none waits for its turn.
	holdersTimeOut := still > timeout && now-time.Duration(q.timedOut.Load()) < timeout
	if holdersTimeOut || min(still, now-t.wait.since) >= patience {
		return then
	}
	return keepWaiting
}

// tick serves all queues, and ends the waits in those that have stalled.
func (a *Admission) tick() {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := a.clock(time.Now())
	for _, q := range a.active {
		a.serveLocked(q, now) // bytes also become free without notice, as by a reload
		q.tickets = slices.DeleteFunc(q.tickets, func(t *Ticket) bool { return a.endStallLocked(q, t, now) })
	}
	a.active = slices.DeleteFunc(a.active, func(q *queue) bool { return len(q.tickets) == 0 })
	if len(a.active) > 0 {
		time.AfterFunc(tickEvery, a.tick)
	}
}

// endStallLocked carries out the verdict on t, and reports whether t has left q.
func (a *Admission) endStallLocked(q *queue, t *Ticket, now time.Duration) bool {
	v := a.judge(q, t, now)
	if v == keepWaiting {
		return false
	}
	a.countOutLocked(q, t, now)
	if q == &a.uploads && q.stillFor(now) >= a.memoryPatience() {
		a.receivers.interrupt()
	}
	// A ticket that proceeds skips its other queues, or it would wait once for each stalled shard.
	t.wait.claims, t.wait.refused = nil, v == refuse
	t.resume()
	return true
}
