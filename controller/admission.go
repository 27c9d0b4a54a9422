package controller

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/failure"
	"github.com/attunekv/attune/protocol"
)

// Writes that wait for a quorum take the longer the more of them there are. If all were begun at once, they
// would all time out, after their work was done. So batches are admitted up to a window of bytes, and the
// others wait in the order of their arrival, before their op-timeout begins. The window shrinks when batches
// take too much of op-timeout. When the waiting batches hold too much memory, their connections pause after
// their responses, and their next commands stay in the sockets.

const (
	// writeCost is the work of a write besides that for its key and value, in bytes.
	writeCost = 512
	// lightBatch is the cost up to which a batch is always admitted. max-conns bounds those.
	lightBatch = 2 << 10
	// waitingCost is the memory of a waiting session besides its values.
	waitingCost = inSize + batchSize*commandCost
	// The bounds and the first size of the window, in bytes. The upper bound is half of batchBudget.
	leastWindow, firstWindow = 1 << 20, 4 << 20
	// maxWaits is for how many op-timeouts a batch waits while others complete.
	maxWaits = 5
	// admissionTick is the interval at which waiting batches expire, and paused connections resume.
	admissionTick = 2 * time.Millisecond
)

var errOverloaded = failure.Busy

// admission admits the batches of all connections.
type admission struct {
	env *env

	mu       sync.Mutex // guards the rest, and all tickets
	window   int
	running  int       // the cost of admitted batches
	waiting  []*ticket // oldest first
	queued   int       // their cost
	paused   []*ticket // oldest first
	progress time.Time // when a batch last completed in time
	shrunk   time.Time // when the window last shrank
	ticking  bool
}

// ticket is the state of a session in the admission.
type ticket struct {
	state ticketState
	cost  int       // of the current batch, or of the last one
	since time.Time // when it began to wait, or to run
	done  func()    // continues the session
}

type ticketState uint8

const (
	ticketIdle ticketState = iota
	ticketWaiting
	ticketRunning
	ticketRefused
)

// timeout returns the time that batches are measured by.
func (a *admission) timeout() time.Duration { return cmp.Or(a.env.inUse().OpTimeout, time.Second) }

// fits reports whether the window has room. An empty one takes a batch of any cost.
func (a *admission) fits(t *ticket) bool { return a.running == 0 || a.running+t.cost <= a.window }

// enter admits a batch, or queues it and returns false: then done is called when it is admitted or refused.
func (a *admission) enter(t *ticket, cost int, now time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	t.cost, t.since = cost, now
	if len(a.waiting) == 0 && a.fits(t) {
		t.state = ticketRunning
		a.running += cost
		return true
	}
	t.state = ticketWaiting
	a.waiting = append(a.waiting, t)
	a.queued += cost
	a.startTicking()
	return false
}

// refused reports whether the wait of a batch has ended without its admission.
func (a *admission) refused(t *ticket) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return t.state == ticketRefused
}

// leave ends a batch that took so many round trips, or its wait. It reports whether
// the connection should pause.
func (a *admission) leave(t *ticket, trips int, now time.Time) (pause bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	switch t.state {
	case ticketRunning:
		a.running -= t.cost
		a.resize(t, now.Sub(t.since)/time.Duration(trips), now)
	case ticketWaiting:
		a.waiting = slices.DeleteFunc(a.waiting, func(other *ticket) bool { return other == t })
		a.queued -= t.cost
	}
	t.state = ticketIdle
	for len(a.waiting) > 0 && a.fits(a.waiting[0]) {
		a.running += a.waiting[0].cost
		a.endWait(ticketRunning, now)
	}
	if len(a.waiting) == 0 {
		return false
	}
	crowded := a.free() < 0 || len(a.paused) > 0
	return crowded && 2*t.cost >= a.queued/len(a.waiting) // lighter clients go on
}

// resize adapts the window to the time that a batch took.
func (a *admission) resize(t *ticket, took time.Duration, now time.Time) {
	timeout := a.timeout()
	if took < timeout*3/4 { // else it has probably failed
		a.progress = now
	}
	switch {
	case took > timeout*2/5 && t.since.After(a.shrunk): // older batches ran in a larger window
		a.window, a.shrunk = max(a.window/2, leastWindow), now
	case took < timeout/4 && len(a.waiting) > 0:
		a.window = min(a.window+t.cost/4, int(a.env.inUse().batchBudget()/2))
	}
}

// endWait continues the oldest waiting batch.
func (a *admission) endWait(state ticketState, now time.Time) {
	t := a.waiting[0]
	a.waiting[0], a.waiting = nil, a.waiting[1:]
	a.queued -= t.cost
	t.state, t.since = state, now
	t.done()
}

// free returns how much more memory waiting batches may hold.
func (a *admission) free() int {
	return int(a.env.inUse().batchBudget()/2) - a.queued - len(a.waiting)*waitingCost
}

// pause has done called when the connection may be read from again.
func (a *admission) pause(t *ticket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.paused = append(a.paused, t)
	a.startTicking()
}

func (a *admission) startTicking() {
	if !a.ticking {
		a.ticking = true
		time.AfterFunc(admissionTick, a.tick)
	}
}

// tick refuses the batches that have waited too long, and resumes connections.
func (a *admission) tick() {
	a.mu.Lock()
	defer a.mu.Unlock()
	now := time.Now()
	for len(a.waiting) > 0 && a.expired(a.waiting[0], now) {
		a.endWait(ticketRefused, now)
	}
	// Only a part of the room, as the batches of connections that were resumed before may be on their way.
	for room := a.free() / 8; room > 0 && len(a.paused) > 0; {
		t := a.paused[0]
		a.paused[0], a.paused = nil, a.paused[1:]
		room -= t.cost + waitingCost
		t.done()
	}
	a.ticking = false
	if len(a.waiting) > 0 || len(a.paused) > 0 {
		a.startTicking()
	}
}

// expired reports whether a batch has waited too long. Without a quorum none completes in time.
func (a *admission) expired(t *ticket, now time.Time) bool {
	timeout := a.env.inUse().OpTimeout
	waited := now.Sub(t.since)
	stalled := waited > timeout && now.Sub(a.progress) > timeout
	return timeout > 0 && (stalled || waited > maxWaits*timeout)
}

// queueLength returns how many connections wait or are paused.
func (a *admission) queueLength() int {
	a.mu.Lock()
	defer a.mu.Unlock()
	return len(a.waiting) + len(a.paused)
}

// enterAdmission passes a new batch through the admission. It returns false if the session has to wait.
func (s *session) enterAdmission() bool {
	if s.admission == nil || !s.routed {
		return true
	}
	cost, runs := s.quorumWrites()
	if cost <= lightBatch {
		return true
	}
	s.ticket.done, s.trips = s.call.Done, runs
	if s.admission.enter(&s.ticket, cost, s.turn) {
		return true
	}
	s.exit() // it must not keep the gate from closing
	s.pending = waitAdmission
	return false
}

// quorumWrites finds the writes of the batch that need a quorum. They are executed in runs, with reads between
// them. It returns the cost of the largest run, and the number of runs.
func (s *session) quorumWrites() (cost, runs int) {
	k := s.shards.keeper.Load()
	if k == nil && s.shards.root.Load().group == nil {
		return 0, 0
	}
	run := 0
	for i := range s.n {
		r := &s.work.batch[i]
		switch {
		case r.Kind != protocol.Op:
		case isRead(&r.Op):
			run = 0
		case k == nil || !k.routes.Load().plan.Spaces.Of(r.Op.Key.Text).Gossips():
			if run == 0 {
				runs++
			}
			run += writeCost + len(r.Op.Key.Text) + len(r.Op.Value)
			cost = max(cost, run)
		}
	}
	return cost, runs
}

// leaveAdmission makes room for other batches, if the session has entered the admission.
func (s *session) leaveAdmission() {
	if s.trips > 0 {
		s.pauses = s.admission.leave(&s.ticket, s.trips, s.turn)
		s.trips = 0
	}
}

// pause makes a session that has answered all its commands wait before it reads more.
func (s *session) pause() want {
	if s.out.size > 0 {
		return wantOutput
	}
	s.pauses, s.pending = false, waitResume
	s.exit()
	s.release()
	s.admission.pause(&s.ticket)
	return wantAnswer
}
