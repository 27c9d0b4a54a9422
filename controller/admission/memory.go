package admission

import (
	"sync"
	"time"
)

// A connection that keeps its buffers while it waits charges them to the budget: to the account for commands while it
// waits for an engine, and to the account for replies while it waits for its client. No ticket queues for the second.

// MemoryIsShort reports whether a connection should do without a workspace of that size, or queue for it. That is also
// the case while uploads wait, as each would keep its workspace.
func (t *Ticket) MemoryIsShort(bytes int) bool {
	b := t.a.budget
	return min(b.Commands.Free(), b.Replies.Free()) < int64(bytes) || t.a.uploads.length.Load() > 0
}

// EnterWorkspace claims memory for a workspace. The ticket must hold none.
func (t *Ticket) EnterWorkspace(bytes int, now time.Time) bool {
	t.workspace[0] = claim{queue: &t.a.workspaces, bytes: int64(bytes)}
	return t.enter(t.workspace[:], now)
}

// HoldWorkspace charges a workspace that is already in use, even beyond the limit, unless it is charged already.
func (t *Ticket) HoldWorkspace(bytes int, now time.Time) {
	if c := &t.workspace[0]; !c.held {
		*c = claim{queue: &t.a.workspaces, bytes: int64(bytes), held: true, since: t.a.clock(now)}
		c.queue.held.Add(c.bytes)
	}
}

// LeaveWorkspace releases the memory of a workspace, if the ticket holds any.
func (t *Ticket) LeaveWorkspace(now time.Time) { t.a.release(&t.workspace[0], t.failed, now) }

// EnterUpload claims memory for a large value until the end of the batch, unless the ticket holds it already.
func (t *Ticket) EnterUpload(bytes int, now time.Time) bool {
	if t.upload[0].held {
		return true
	}
	t.upload[0] = claim{queue: &t.a.uploads, bytes: int64(bytes)}
	return t.enter(t.upload[:], now)
}

// Receiving records that the value is incomplete, and that its client is still sending. interrupt must end the
// connection without blocking. It is called if all such clients are silent for seconds while other tickets wait, as they
// might otherwise keep their memory for ever.
func (t *Ticket) Receiving(interrupt func(), now time.Time) {
	if t.upload[0].held {
		t.a.receivers.add(t, interrupt)
		t.a.uploads.advanced(t.a.clock(now))
	}
}

// Received records that the value is complete.
func (t *Ticket) Received() {
	if t.upload[0].held {
		t.a.receivers.remove(t)
	}
}

func (t *Ticket) leaveUpload(now time.Time) {
	t.Received()
	t.a.release(&t.upload[0], t.failed, now)
}

// receivers are the tickets whose values are incomplete.
type receivers struct {
	mu         sync.Mutex
	interrupts map[*Ticket]func()
}

func (r *receivers) add(t *Ticket, interrupt func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.interrupts == nil {
		r.interrupts = make(map[*Ticket]func())
	}
	r.interrupts[t] = interrupt
}

func (r *receivers) remove(t *Ticket) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.interrupts, t)
}

func (r *receivers) interrupt() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, interrupt := range r.interrupts {
		interrupt()
	}
	clear(r.interrupts)
}

// Borrowable returns how many bytes are left in the account for replies. It is negative if slow clients exceed it.
func (t *Ticket) Borrowable() int { return int(t.a.budget.Replies.Free()) }

// Borrow takes bytes of the account for replies, for a longer batch, and reports whether they were free.
func (t *Ticket) Borrow(bytes int) bool {
	if !t.a.budget.Replies.Take(int64(bytes)) {
		return false
	}
	t.borrowed += bytes
	return true
}

// Repay returns borrowed bytes.
func (t *Ticket) Repay(bytes int) {
	if bytes > 0 {
		t.a.budget.Replies.Add(int64(-bytes))
		t.borrowed -= bytes
	}
}

// HoldForClient sets how many bytes the connection keeps while it waits for its client. They may exceed the limit.
func (t *Ticket) HoldForClient(bytes int) {
	if bytes != t.forClient {
		t.a.budget.Replies.Add(int64(bytes - t.forClient))
		t.forClient = bytes
	}
}

// RepayAll returns all bytes of the account for replies.
func (t *Ticket) RepayAll() {
	t.Repay(t.borrowed)
	t.HoldForClient(0)
}
