package admission

import (
	"context"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/resource/pressure"
)

// Ticket has all claims of one connection or request. It is used by one goroutine at a time, and must not be copied
// after its first use.
//
// A method that begins with Enter returns false if the ticket has to wait. Its owner calls EndWait after the callback
// resume, and leaves the awaited claims alone until then. Close may be called at any time.
type Ticket struct {
	a      *Admission
	resume func()
	wait   wait

	workspace, upload [1]claim // arrays, as a wait is for a slice of claims
	writes            writes
	borrowed          int // bytes of the account for replies: see Borrow
	forClient         int // further bytes of that account: see HoldForClient

	refused bool // see Refused
	failed  bool // a command has failed since the last call of AwaitClient
}

// wait is the state of a ticket between an Enter that returned false, and EndWait.
type wait struct {
	begun bool
	// Admission.mu guards the other fields.
	claims  []claim // those that are not held yet; the ticket is in the queue of the first
	since   time.Duration
	reason  pressure.Reason
	refused bool
}

// NewTicket returns a ticket that holds nothing. resume is called at the end of each wait: from any goroutine, with
// locks held, and possibly before Enter has returned. It must not block.
func (a *Admission) NewTicket(resume func()) Ticket { return Ticket{a: a, resume: resume} }

// enter takes claims in their order, and returns false if the ticket has to wait for one.
func (t *Ticket) enter(claims []claim, at time.Time) bool {
	now := t.a.clock(at)
	claims = takeInOrder(claims, now)
	if len(claims) == 0 {
		return true
	}
	t.a.mu.Lock()
	defer t.a.mu.Unlock()
	t.wait = wait{begun: true, claims: claims}
	t.a.enqueueLocked(t, now)
	return false
}

// EndWait ends the wait, even if resume was not called yet. It returns the last thing that the ticket has waited for.
func (t *Ticket) EndWait(at time.Time) pressure.Reason {
	t.a.mu.Lock()
	defer t.a.mu.Unlock()
	now, ended := t.a.clock(at), t.wait
	if len(ended.claims) > 0 {
		q := ended.claims[0].queue
		q.tickets = slices.DeleteFunc(q.tickets, func(other *Ticket) bool { return other == t })
		t.a.countOutLocked(q, t, now)
	}
	t.refused = t.refused || ended.refused
	t.wait = wait{}
	return ended.reason
}

// Refused reports whether a stalled queue has refused the ticket since the last EndBatch or ForgetRefusal. Commands must
// then fail without being executed.
func (t *Ticket) Refused() bool { return t.refused }

// ForgetRefusal ends a refusal that has concerned no command, as none was complete.
func (t *Ticket) ForgetRefusal() { t.refused = false }

// Fail records that a command has failed. The batch then does not count as progress of any queue.
func (t *Ticket) Fail() { t.failed = true }

// EndBatch releases what the ticket holds for the commands that were answered.
func (t *Ticket) EndBatch(now time.Time) {
	t.leaveWrites(now)
	t.leaveUpload(now)
	t.refused, t.writes.interrupted = false, false
}

// AwaitClient is called before the connection waits for its client, which may take for ever. It releases all that other
// tickets queue for, except the memory of a value.
func (t *Ticket) AwaitClient(now time.Time) {
	t.writes.interrupted = t.writes.interrupted || len(t.writes.claims) > 0
	t.leaveWrites(now)
	t.LeaveWorkspace(now)
	t.failed = false
}

// Close ends a wait, and releases all claims.
func (t *Ticket) Close() {
	now := time.Now()
	if t.wait.begun {
		t.EndWait(now)
	}
	t.EndBatch(now)
	t.LeaveWorkspace(now)
	t.RepayAll()
}

// Blocking is the ticket of a request that has a goroutine of its own.
type Blocking struct {
	Ticket
	resumed chan struct{}
}

// NewBlocking returns a ticket for one wait. The caller must close it.
func (a *Admission) NewBlocking() *Blocking {
	resumed := make(chan struct{}, 1)
	return &Blocking{a.NewTicket(func() { resumed <- struct{}{} }), resumed}
}

// AwaitWrites is [Ticket.EnterWrites] for writes whose time is already running, as a peer has forwarded them. They
// proceed in time to be executed before deadline, unless that is zero. It returns the cause of ctx if that ends first.
func (b *Blocking) AwaitWrites(ctx context.Context, deadline time.Time) error {
	if b.EnterWrites(time.Now()) {
		return nil
	}
	var late <-chan time.Time
	if !deadline.IsZero() {
		late = time.After(patienceWithin(time.Until(deadline)))
	}
	return b.await(ctx, late)
}

// AwaitUpload is [Ticket.EnterUpload], and waits. It returns the cause of ctx if that ends first.
func (b *Blocking) AwaitUpload(ctx context.Context, bytes int) error {
	if b.EnterUpload(bytes, time.Now()) {
		return nil
	}
	return b.await(ctx, nil)
}

func (b *Blocking) await(ctx context.Context, late <-chan time.Time) error {
	select {
	case <-b.resumed:
	case <-late:
	case <-ctx.Done():
	}
	b.EndWait(time.Now())
	return context.Cause(ctx)
}
