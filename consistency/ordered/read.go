package ordered

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/attunekv/attune"
)

// reads are the waiting barriers. At most one read-index round is in progress. Later barriers wait
// for the next one, as a round can only confirm reads that began before it.
type reads struct {
	next    []*request // for the next round
	seen    []*request // need no round, only their own writes applied
	asked   []*request // of the round under way
	id      uint64     // of the round under way; 0 is none
	last    uint64     // its most recent request number
	issued  time.Duration
	counter uint64    // of rounds; it begins where no process of this member did
	applied []awaited // rounds that are confirmed, and wait for this replica; oldest first

	// quickest is the voter that responded first to the last heartbeats of this leader; 0 until one has.
	quickest uint64
}

// awaited are requests that may go on when index is applied.
type awaited struct {
	index uint64
	reqs  []*request
}

func (r *reads) add(q *request) {
	if q.kind == kindSeen {
		r.seen = append(r.seen, q)
		return
	}
	r.next = append(r.next, q)
}

// moveReads begins a round if barriers are waiting.
func (c *core) moveReads() {
	c.releaseSeen()
	if c.reads.id != 0 || len(c.reads.next) == 0 || c.soft.Lead == raft.None {
		return
	}
	c.reads.asked, c.reads.next = c.reads.next, c.reads.asked[:0]
	c.reads.id = c.reads.counter + 1
	c.askIndex()
}

// askIndex sends a read index request under a number that was never used
// before: with an old one, an old answer would do.
func (c *core) askIndex() {
	r := &c.reads
	r.counter++
	r.last = r.counter
	r.issued = c.now
	ctx := make([]byte, roundIDLen)
	binary.LittleEndian.PutUint64(ctx, c.id)
	binary.LittleEndian.PutUint64(ctx[8:], r.last)
	c.counts.rounds.Add(1)
	if c.traces > 0 {
		noteAll(r.asked, "read wait", "asked "+c.nameOf(c.soft.Lead)+", the leader, for the read index")
	}
	if !c.beginShortRound(ctx) {
		c.raft.ReadIndex(ctx)
	}
}

// retryReads asks again when an answer is overdue: any message may be lost. The round
// stays the same, and any of its numbers answers it: none was used before it began.
func (c *core) retryReads() {
	if c.reads.id != 0 && c.now-c.reads.issued >= readRetry && c.soft.Lead != raft.None {
		c.reads.quickest = 0
		c.askIndex()
	}
}

// restartReads abandons the current round, and moves its requests to the next.
func (c *core) restartReads() {
	r := &c.reads
	if r.id == 0 {
		return
	}
	r.id = 0
	r.next = append(unanswered(r.asked), r.next...)
	r.asked = nil
}

// forget drops requests that completed before their round, or before its index was applied.
func (r *reads) forget() {
	r.next = unanswered(r.next)
	for i := range r.applied {
		r.applied[i].reqs = unanswered(r.applied[i].reqs)
	}
	r.applied = slices.DeleteFunc(r.applied, func(a awaited) bool { return len(a.reqs) == 0 })
}

// readStates takes the answers to read index requests.
func (c *core) readStates(states []raft.ReadState) {
	r := &c.reads
	for _, s := range states {
		if !isRoundOf(c.id, s.RequestCtx) || r.id == 0 {
			continue
		}
		if n := binary.LittleEndian.Uint64(s.RequestCtx[8:]); n < r.id || n > r.last {
			continue // of a round that was given up, or is over
		}
		r.id = 0
		if c.traces > 0 {
			noteAll(r.asked, "read index", fmt.Sprintf("read index confirmed by a quorum: entry %d", s.Index))
		}
		if s.Index <= c.st.applied {
			c.release(r.asked)
			r.asked = r.asked[:0]
			continue
		}
		r.applied = append(r.applied, awaited{s.Index, r.asked})
		r.asked = nil
	}
}

// releaseReads completes reads whose index is applied.
func (c *core) releaseReads() {
	r := &c.reads
	n := 0
	for n < len(r.applied) && r.applied[n].index <= c.st.applied {
		c.release(r.applied[n].reqs)
		n++
	}
	r.applied = slices.Delete(r.applied, 0, n)
	c.releaseSeen()
}

func (c *core) release(reqs []*request) {
	if c.traces > 0 {
		noteAll(reqs, "apply", "applied up to the read index")
	}
	for i, q := range reqs {
		if !q.done {
			q.call.Session.Anchored = true
			c.finish(q, c.st.applied, nil)
			q.spare = q.kind == kindBarrier
		}
		reqs[i] = nil
	}
}

// releaseSeen completes reads whose session's writes are applied.
func (c *core) releaseSeen() {
	r := &c.reads
	if len(r.seen) == 0 {
		return
	}
	kept := r.seen[:0]
	for _, q := range r.seen {
		switch {
		case q.done:
		case q.call.Session.Seen <= c.st.applied:
			c.finish(q, c.st.applied, nil)
		default:
			kept = append(kept, q)
		}
	}
	clear(r.seen[len(kept):])
	r.seen = kept
}

// dueSlack is by how many milliseconds an item is taken to be due too early: the clock of
// the leader, which decides, is ahead of that here by as long as an entry takes.
const dueSlack = 20

// Due reports whether an item that is live by Now should have expired. Without writes the log clock
// stands still for up to clockGrain; Recover advances it.
func (e *Engine) Due(expires int64) bool {
	now := e.Now()
	return expires > now && expires-now <= 4*clockGrain &&
		expires-dueSlack <= e.core.origin.Load()+time.Since(e.start).Milliseconds() && e.Status().Leader != ""
}

// expire advances the log clock for an item that is due, and returns the item as of then. It
// expires at the same entry on all controllers, so the read waits for an entry. The request is the
// eviction of a nonexistent version, which leaders of older releases support, too. At sequential,
// without a quorum, the local item is returned.
func (e *Engine) expire(ctx context.Context, c *attune.Call, key attune.Key, item attune.Item) (attune.Item, error) {
	call := attune.Call{Ctx: c.Ctx, Deadline: c.Deadline}
	if limit := time.Now().Add(anchorTimeout); e.o.Sequential && (c.Deadline.IsZero() || limit.Before(c.Deadline)) {
		call.Deadline = limit
	}
	err := e.await(&call, localCall{kind: kindEvict, lost: lost{key.Hash, attune.AnyVersion}})
	it := e.replica.Peek(key, false)
	switch {
	case !it.Live(e.Now()):
		return it, nil
	case err != nil && !e.o.Sequential:
		return attune.Item{}, err
	}
	it, err = e.replica.Get(ctx, key, nil, false) // it was written meanwhile, or is not due yet
	if it.Version == item.Version {
		it.Fetched, it.Accessed = item.Fetched, item.Accessed // as before this read
	}
	return it, err
}
