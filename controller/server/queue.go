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

// A session that cannot get memory or admission waits in a queue, before its op-timeout begins. Its connection is not
// read meanwhile, so TCP slows the client down. However long a queue is, nothing fails while it makes progress.

const (
	// queueTick is the interval at which a queue checks whether it has stalled.
	queueTick = 10 * time.Millisecond
	// memoryStallTimeouts is how long a queue for memory may make no progress, in op-timeouts of at least a second
	// each. The memory may be held for several round trips, or by a client that has lost packets.
	memoryStallTimeouts = 5
)

// queues are the queues that all connections of a server share.
type queues struct {
	commands queue // for a large workspace
	uploads  uploads
	// Light writes have a window of their own, so that they never wait behind heavy ones.
	light, heavy window
	// owners is for values that the owners of keys return. It stays open while other keyspaces lack a quorum.
	owners window
}

func newQueues(e *env.Env) *queues {
	qs := new(queues)
	stallTimeout := func() time.Duration { return memoryStallTimeouts * max(e.InUse().OpTimeout, time.Second) }
	qs.commands = queue{env: e, account: &e.Budget.Commands, stallTimeout: stallTimeout}
	qs.uploads.queue = queue{env: e, account: &e.Budget.Uploads, stallTimeout: stallTimeout, stalled: qs.uploads.interrupt}
	qs.uploads.receivers = make(map[*ticket]func())
	qs.light.init(e)
	qs.heavy.init(e)
	qs.owners.init(e)
	return qs
}

// length returns how many connections wait.
func (qs *queues) length() int {
	forWindows := qs.light.length.Load() + qs.heavy.length.Load() + qs.owners.length.Load()
	return int(qs.commands.length.Load() + qs.uploads.length.Load() + forWindows)
}

// queue hands out the bytes of an account in the order of arrival. It takes no lock while no session waits.
type queue struct {
	env          *env.Env
	account      *budget.Account
	stallTimeout func() time.Duration // how long the queue may make no progress; 0 is no limit
	stalled      func()               // called when stallTimeout is exceeded; may be nil

	length atomic.Int64 // len(waiting), readable without mu
	// When a ticket holder last made progress, and when a holder last timed out, by [queue.clock]. 0 means never.
	progress, timedOut atomic.Int64

	mu      sync.Mutex // guards the fields below, and the tickets in waiting
	waiting []*ticket  // oldest first
	ticking bool
}

// ticket is a session's claim on the account of a queue: the bytes that it holds, or waits for.
type ticket struct {
	cost    int64         // in bytes; 0 if the session neither holds nor waits for any
	since   time.Duration // when the session began to wait, or to hold the bytes, by queue.clock
	outcome outcome       // how the wait has ended
	done    func()        // resumes the session
}

type outcome uint8

const (
	outcomeWaiting outcome = iota
	outcomeAdmitted
	outcomeRefused
)

// clock converts a time to a duration that fits an atomic.Int64, and is never 0.
func (q *queue) clock(now time.Time) time.Duration { return now.Sub(q.env.Started) + time.Hour }

// timeout returns op-timeout, or one second if it is disabled. Ticket holders count as slow or fast relative to it.
func (q *queue) timeout() time.Duration { return cmp.Or(q.env.InUse().OpTimeout, time.Second) }

// enter takes cost bytes and returns true, or queues t and returns false. In that case done is called when the wait has
// ended, and the session then calls endWait.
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

// hold adds bytes that a session already uses to the account, even if that exceeds the limit.
func (q *queue) hold(t *ticket, cost int, now time.Time) {
	*t = ticket{cost: int64(cost), since: q.clock(now)}
	q.account.Add(t.cost)
}

// endWait ends the wait of t, even if done was not called yet. It reports whether t holds its bytes.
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

// leave returns the bytes of t to the account. failed is true if a command has failed while t held them.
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
	if now := int64(q.clock(at)); now-q.progress.Load() > int64(time.Millisecond) { // all threads share this word
		q.progress.Store(now)
	}
}

// admitLocked admits waiting sessions, oldest first, while the account has enough bytes for them.
func (q *queue) admitLocked(now time.Duration) {
	for len(q.waiting) > 0 && q.account.Take(q.waiting[0].cost) {
		q.continueLocked(outcomeAdmitted, now)
	}
}

// continueLocked ends the wait of the oldest session with outcome o, and resumes that session.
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

// tick refuses waiting sessions if the queue makes no progress.
func (q *queue) tick() {
	q.mu.Lock()
	defer q.mu.Unlock()
	now, timeout, stallTimeout := q.clock(time.Now()), q.timeout(), q.stallTimeout()
	q.admitLocked(now) // the limit may have grown, or the first session may have left
	still := now - time.Duration(q.progress.Load())
	// Without a quorum, each admitted session would take a whole op-timeout to fail, so refuse all that wait.
	failing := still > timeout && now-time.Duration(q.timedOut.Load()) < timeout
	overdue := func() bool {
		return len(q.waiting) > 0 && stallTimeout > 0 && min(still, now-q.waiting[0].since) > stallTimeout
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

// enterQueue takes cost bytes from the queue for kind. If the session has to wait for them, enterQueue sets s.pending
// to kind and returns false.
func (s *session) enterQueue(kind waitKind, cost int) bool {
	q, t := s.queueOf(kind)
	if q.enter(t, cost, s.exec.Turn, s.exec.Call.Done) {
		return true
	}
	s.pass.Exit() // a waiting session must not keep the gate from closing
	s.pending = kind
	return false
}

// queueOf returns the queue and the session's ticket for a kind of wait, or nil if that kind has no queue.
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

// hasFailed reports whether a command has failed since the session's tally was last flushed.
func (s *session) hasFailed() bool { return s.tally.n[BackendErrors] > 0 }

// leaveQueues releases all tickets of a session whose connection is closed, whether they hold bytes or wait.
func (s *session) leaveQueues() {
	if q, t := s.queueOf(s.pending); q != nil {
		q.endWait(t)
	}
	s.leaveAdmission()
	s.leaveUpload()
	s.leaveCommands()
}
