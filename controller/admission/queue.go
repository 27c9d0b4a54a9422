package admission

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/pressure"
)

// kind is what a queue hands out.
type kind uint8

const (
	forMemory kind = iota // the bytes of an account of the budget
	forWindow             // the bytes of a window
	forRoom               // the bytes that the engine of a shard reports
)

// weight selects one of the two queues of the window or of a shard. So a light batch never waits behind heavy ones.
type weight uint8

const (
	light weight = iota
	heavy
	weights
)

// queue hands out bytes in the order of arrival.
type queue struct {
	kind   kind
	weight weight          // unless kind is forMemory
	held   *budget.Account // the bytes that tickets hold; it has no limit if kind is forRoom
	shard  *Shard          // only if kind is forRoom

	// When a holder of bytes last made progress, and when one last timed out, by [Admission.clock].
	progress, timedOut atomic.Int64

	tickets []*Ticket    // those that wait, oldest first; guarded by Admission.mu
	length  atomic.Int64 // len(tickets), readable without the mutex
}

// claim is the bytes that a ticket wants of one queue.
type claim struct {
	queue *queue
	bytes int64
	held  bool
	since time.Duration // when the ticket began to use the bytes
}

// take makes c hold its bytes if they are free, and reports whether it did.
func (c *claim) take(now time.Duration) bool {
	q := c.queue
	if q.kind != forRoom {
		c.held = q.held.Take(c.bytes)
	} else if q.hasRoom() {
		q.held.Add(c.bytes)
		c.held = true
	}
	c.since = now
	return c.held
}

// hasRoom reports whether a shard takes another batch. Its size does not matter, or large values would wait for ever.
func (q *queue) hasRoom() bool {
	room := q.shard.room()
	if q.weight == light && room.Reason == pressure.Peer {
		return true // clients that wait for each small write do not outrun replication
	}
	return room.Bytes > q.held.Used()
}

func (q *queue) critical() bool { return q.kind == forRoom && q.shard.room().Critical }

// advanced records that a holder has made progress.
func (q *queue) advanced(now time.Duration) {
	if q.stillFor(now) > time.Millisecond { // all threads share this word
		q.progress.Store(int64(now))
	}
}

// stillFor returns the time since a holder last made progress.
func (q *queue) stillFor(now time.Duration) time.Duration {
	return now - time.Duration(q.progress.Load())
}

// takeInOrder takes the claims up to the first one that has to wait, and returns those that are left.
func takeInOrder(claims []claim, now time.Duration) []claim {
	for len(claims) > 0 && claims[0].queue.length.Load() == 0 && claims[0].take(now) {
		claims = claims[1:]
	}
	return claims
}

// enqueueLocked makes t wait for the first of its claims.
func (a *Admission) enqueueLocked(t *Ticket, now time.Duration) {
	q := t.wait.claims[0].queue
	t.wait.since, t.wait.reason = now, t.reasonIn(q)
	if len(a.active) == 0 {
		time.AfterFunc(tickEvery, a.tick)
	}
	if len(q.tickets) == 0 && !slices.Contains(a.active, q) {
		a.active = append(a.active, q)
	}
	q.tickets = append(q.tickets, t)
	q.length.Add(1)
	a.waiting.Add(1)
	a.serveLocked(q, now) // a holder that has just left may not have seen t
}

// countOutLocked counts that t no longer waits in q. The caller removes it from the list.
func (a *Admission) countOutLocked(q *queue, t *Ticket, now time.Duration) {
	q.length.Add(-1)
	a.waiting.Add(-1)
	a.history[t.wait.reason].add(now - t.wait.since)
}

// serveLocked gives the free bytes of q to its oldest tickets. Each goes on to its next queue, or is resumed.
func (a *Admission) serveLocked(q *queue, now time.Duration) {
	for len(q.tickets) > 0 && q.tickets[0].wait.claims[0].take(now) {
		t := q.tickets[0]
		q.tickets[0] = nil
		q.tickets = q.tickets[1:]
		a.countOutLocked(q, t, now)
		t.wait.claims = takeInOrder(t.wait.claims[1:], now)
		if len(t.wait.claims) > 0 {
			a.enqueueLocked(t, now)
		} else {
			t.resume()
		}
	}
}

// release returns the bytes of c, if it holds any. failed is true if a command has failed meanwhile.
func (a *Admission) release(c *claim, failed bool, at time.Time) {
	if !c.held {
		return
	}
	q, now := c.queue, a.clock(at)
	if !failed {
		q.advanced(now)
	} else if now-c.since > a.timeout()*3/4 {
		q.timedOut.Store(int64(now))
	}
	c.held = false
	q.held.Add(-c.bytes)
	if q.length.Load() > 0 {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.serveLocked(q, now)
	}
}
