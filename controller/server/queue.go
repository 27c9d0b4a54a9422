package server

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/controller/env"
	"github.com/attunekv/attune/internal/budget"
)

// A session that finds no room for its work waits in a queue, before its op-timeout begins. Its connection is
// not read from meanwhile, so TCP slows the client down. However long a queue is, nothing fails while it moves.

const (
	// queueTick is the interval at which a queue checks whether it has stalled.
	queueTick = 10 * time.Millisecond
	// memoryPatience is how long a queue for memory may make no progress, in op-timeouts of at least one second each.
	// Its memory may be held for several round trips, or by a client that has lost packets.
	memoryPatience = 5
)

// queues are the queues that all connections of a server share.
type queues struct {
	commands queue // for a large workspace
	uploads  uploads
	// Light writes have a window of their own, so that they never wait behind heavy ones.
	light, heavy window
}

func newQueues(e *env.Env) *queues {
	qs := new(queues)
	patience := func() time.Duration { return memoryPatience * max(e.InUse().OpTimeout, time.Second) }
	qs.commands = queue{env: e, account: &e.Budget.Commands, patience: patience}
	qs.uploads.queue = queue{env: e, account: &e.Budget.Uploads, patience: patience, stalled: qs.uploads.interrupt}
	qs.uploads.receivers = make(map[*ticket]func())
	qs.light.init(e)
	qs.heavy.init(e)
	return qs
}

// length returns how many connections wait.
func (qs *queues) length() int {
	return int(qs.commands.length.Load() + qs.uploads.length.Load() + qs.light.length.Load() + qs.heavy.length.Load())
}

// queue hands out the bytes of an account in the order of arrival. It takes no lock while no session waits.
type queue struct {
	env      *env.Env
	account  *budget.Account
	patience func() time.Duration // how long the queue may make no progress; 0 is no limit
	stalled  func()               // called when patience is exceeded; may be nil

	length atomic.Int64 // of waiting
	// When a holder last made progress, and when one last timed out, by [queue.clock]. 0 is never.
	progress, timedOut atomic.Int64

	mu      sync.Mutex // guards the rest, and the tickets that wait
	waiting []*ticket  // oldest first
	ticking bool
}

// ticket is a session's claim on the account of a queue: the bytes that it holds, or waits for.
type ticket struct {
	cost    int64         // in bytes; 0 if it neither holds nor waits
	since   time.Duration // when it began to wait, or to hold
	outcome outcome       // of the wait
	done    func()        // continues the session
}

type outcome uint8

const (
	outcomeWaiting outcome = iota
	outcomeAdmitted
	outcomeRefused
)

// clock converts a time to one that fits an atomic number, and is never 0.
func (q *queue) clock(now time.Time) time.Duration { return now.Sub(q.env.Started) + time.Hour }

// timeout returns op-timeout, or one second if there is none. Holders of tickets are slow or fast relative to it.
func (q *queue) timeout() time.Duration { return cmp.Or(q.env.InUse().OpTimeout, time.Second) }

// enter takes cost bytes, or queues t and returns false. Then done is called when the wait has ended, and the
// session calls endWait.
func (q *queue) enter(t *ticket, cost int, now time.Time, done func()) bool {
	*t = ticket{cost: int64(cost), since: q.clock(now), done: done}
	if q.length.Load() == 0 && q.account.Take(t.cost) {
		return true
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = append(q.waiting, t)
	q.length.Add(1)
	q.admitLocked(t.since) // a holder that has just left may not have seen t
	q.startTickingLocked()
	return false
}

// hold counts bytes that a session has already, whatever the limit.
func (q *queue) hold(t *ticket, cost int, now time.Time) {
	*t = ticket{cost: int64(cost), since: q.clock(now)}
	q.account.Add(t.cost)
}

// endWait ends the wait of t, also before done was called. It reports whether t holds its bytes.
func (q *queue) endWait(t *ticket) (admitted bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if t.outcome == outcomeWaiting {
		q.waiting = slices.DeleteFunc(q.waiting, func(other *ticket) bool { return other == t })
		q.length.Add(-1)
	}
	if t.outcome != outcomeAdmitted {
		t.cost = 0
	}
	return t.cost > 0
}

// leave returns the bytes that t holds. failed tells whether a command has failed meanwhile.
func (q *queue) leave(t *ticket, failed bool, at time.Time) {
	now := q.clock(at)
	if !failed {
		q.advanced(at)
	} else if now-t.since > q.timeout()*3/4 {
		q.timedOut.Store(int64(now))
	}
	q.account.Add(-t.cost)
	t.cost = 0
	if q.length.Load() > 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		q.admitLocked(now)
	}
}

// advanced records that a holder has made progress.
func (q *queue) advanced(at time.Time) {
	if now := int64(q.clock(at)); now-q.progress.Load() > int64(time.Millisecond) { // all threads share the word
		q.progress.Store(now)
	}
}

// admitLocked continues the oldest sessions, as far as they fit.
func (q *queue) admitLocked(now time.Duration) {
	for len(q.waiting) > 0 && q.account.Take(q.waiting[0].cost) {
		q.continueLocked(outcomeAdmitted, now)
	}
}

// continueLocked continues the oldest session.
func (q *queue) continueLocked(o outcome, now time.Duration) {
	t := q.waiting[0]
	q.waiting[0], q.waiting = nil, q.waiting[1:]
	q.length.Add(-1)
	t.outcome, t.since = o, now
	t.done()
}

func (q *queue) startTickingLocked() {
	if !q.ticking && len(q.waiting) > 0 {
		q.ticking = true
		time.AfterFunc(queueTick, q.tick)
	}
}

// tick refuses sessions if the queue does not move.
func (q *queue) tick() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, timeout, patience := q.clock(time.Now()), q.timeout(), q.patience()
	q.admitLocked(now) // the limit may have grown, or the first session may have left
	still := now - time.Duration(q.progress.Load())
	// Without a quorum, each holder would take a whole op-timeout to fail.
	failing := still > timeout && now-time.Duration(q.timedOut.Load()) < timeout
	overdue := func() bool {
		return len(q.waiting) > 0 && patience > 0 && min(still, now-q.waiting[0].since) > patience
	}
	if overdue() && q.stalled != nil {
		q.stalled()
	}
	for overdue() || (failing && len(q.waiting) > 0) {
		q.continueLocked(outcomeRefused, now)
	}
	q.ticking = false
	q.startTickingLocked()
}

// enterQueue takes bytes of a queue's account. It returns false if the session has to wait for them; then kind is
// pending.
func (s *session) enterQueue(kind waitKind, cost int) bool {
	q, t := s.queueOf(kind)
	if q.enter(t, cost, s.exec.Turn, s.exec.Call.Done) {
		return true
	}
	s.pass.Exit() // it must not keep the gate from closing
	s.pending = kind
	return false
}

// queueOf returns the queue in which a session waits with that kind, and its ticket; nil for other kinds.
func (s *session) queueOf(kind waitKind) (*queue, *ticket) {
	switch kind {
	case waitWorkspace:
		return &s.queues.commands, &s.tickets.workspace
	case waitUpload:
		return &s.queues.uploads.queue, &s.tickets.upload
	case waitAdmission:
		return &s.window.queue, &s.tickets.writes
	}
	return nil, nil
}

// hasFailed reports whether a command has failed since the session last answered all that it had received.
func (s *session) hasFailed() bool { return s.tally.n[BackendErrors] > 0 }

// leaveQueues returns all that a session holds or waits for, when its connection is closed.
func (s *session) leaveQueues() {
	if q, t := s.queueOf(s.pending); q != nil {
		q.endWait(t)
	}
	s.leaveAdmission()
	s.leaveUpload()
	s.leaveCommands()
}
