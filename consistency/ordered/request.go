package ordered

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/repair"
)

// Errors that end a request. Clients receive them as SERVER_ERROR.
var (
	// errUnknown: the request was sent or proposed, and it is unknown whether it took effect.
	errUnknown = errors.New("outcome unknown: the controller that was to execute it is unreachable")
	// errTimeout: the same, at the op deadline.
	errTimeout = errors.New("timed out; the outcome is unknown")
	// errFetching: not executed.
	errFetching = errors.New("timed out while the value was fetched from the store or another controller; see op-timeout")
	// errNoQuorum: not executed.
	errNoQuorum = errors.New("no quorum: too few controllers can reach each other")
	// errBusy: not executed.
	errBusy = errors.New("busy: too many writes are waiting, try again")
	// errFull: not executed.
	errFull = errors.New("a disk is full: see the log of the controller that leads")
	// errNoValue: not executed, as the current value is unavailable.
	errNoValue = errors.New("nothing was done: the current value is unavailable; try again")
	// errLate: not executed.
	errLate = errors.New("nothing was done: the deadline passed before its execution; see op-timeout")
	// errNotReady: not executed.
	errNotReady = errors.New("not ready: this controller is not a full member of its cluster yet")
	// errClosed: this controller stops.
	errClosed = errors.New("controller is stopping")
)

// request is a Call, of this controller's connections or a peer's, on its way
// through the core. Only the core's goroutine uses it.
type request struct {
	call *attune.Call // nil: a peer's, see from

	from uint64 // the peer that sent it
	id   uint64 // its number between the two controllers

	kind     requestKind
	ops      []attune.Op
	res      []attune.Result
	lost     lost          // with evict
	purged   []attune.Op   // with evict, further items: see purgeCall
	deadline time.Duration // of the core's clock; 0 is none
	last     time.Duration // with kindAnchor: the deadline after this one

	trace *attune.Trace // of the call, or of the peer's request; nil for nearly all
	sent  attune.SpanID // the leader's span, once forwarded

	done  bool // complete: call, ops and res belong to the caller again
	spare bool // done, and in no list but core.timed
	begun bool // without an answer its outcome is unknown

	// Bytes fetched for ops that are decided on values not in this process.
	fetched  map[attune.KeyHash]fetched
	fetching bool
}

// spareRequests are barriers that nothing refers to any more.
var spareRequests = sync.Pool{New: func() any { return new(request) }}

type requestKind uint8

const (
	kindWrite   requestKind = iota
	kindBarrier             // linearizable: a read index
	kindAnchor              // sequential, first read of a connection: a read index if one is to be had soon
	kindSeen                // sequential: what this connection has seen
	kindEvict               // of an item whose bytes are lost; the kinds after it are those of package forward
)

// lost names an item whose bytes are lost on all members.
type lost struct {
	hash    attune.KeyHash
	version attune.Version
}

// fetched is the result of fetching the bytes of one version.
type fetched struct {
	stored attune.Version
	value  []byte
	gone   bool // no member has them
	err    error
}

// fail answers a request with an error.
func (c *core) fail(r *request, err error) {
	if r.done {
		return
	}
	for i := range r.res {
		r.res[i] = attune.Result{Status: attune.Failed, Err: err}
	}
	c.finish(r, 0, err)
}

// finish answers a request whose results are filled in. index is the newest log index it depends
// on.
func (c *core) finish(r *request, index uint64, err error) {
	if r.done {
		return
	}
	r.done = true
	c.pending--
	c.counts.completed.Add(1)
	if r.trace != nil {
		c.endTrace(r, err)
	}
	if r.call == nil {
		c.answer(r, index, outcomeOf(err))
		return
	}
	call := r.call
	r.call, r.ops, r.res = nil, nil, nil
	call.Err = err
	call.Session.Seen = max(call.Session.Seen, index)
	call.Done()
}

// expire fails the requests whose time is up.
func (c *core) expire() {
	if c.now < c.nextExpiry {
		return
	}
	c.nextExpiry = c.now + expireEvery
	kept, failed := c.timed[:0], false
	for _, r := range c.timed {
		switch {
		case r.spare:
			spareRequests.Put(r)
		case r.done:
		case r.deadline > c.now:
			kept = append(kept, r)
		case r.kind == kindAnchor:
			// Sequential serves local data even without a quorum, once the connection's own writes
			// are applied.
			c.unanchored.Add(1)
			r.call.Session.Anchored = true // it is not tried again
			if r.kind, r.deadline = kindSeen, r.last; r.deadline != 0 {
				kept = append(kept, r)
			}
			c.reads.add(r)
		case r.begun && r.call == nil: // its answer comes when it is applied
		case r.begun:
			c.fail(r, errTimeout)
			failed = true
		default:
			c.tooLate(r)
			failed = true
		}
	}
	clear(c.timed[len(kept):])
	c.timed = kept
	if failed {
		// Drop them: a quorum may be missing for days, and a lost answer never arrives.
		c.writes = unanswered(c.writes)
		c.sender.DeleteFunc(func(r *request) bool { return r.done })
		c.reads.forget()
	}
	c.releaseSeen()
}

// tooLate fails a request that timed out before it was executed. After a partition, requests whose
// clients have given up must not be executed.
func (c *core) tooLate(r *request) bool {
	switch {
	case r.deadline == 0 || r.deadline > c.now:
		return false
	case r.fetching:
		c.fail(r, errFetching)
	default:
		c.fail(r, c.why(r))
	}
	return true
}

// unanswered returns the requests that are not complete, in the same memory.
func unanswered(reqs []*request) []*request {
	return slices.DeleteFunc(reqs, func(r *request) bool { return r.done })
}

// why returns the reason that r was not executed in time.
func (c *core) why(r *request) error {
	decides := c.leads() && (r.kind == kindWrite || r.kind == kindEvict)
	switch {
	case c.closing:
		return errClosed
	case !c.serving():
		return errNotReady
	case decides && c.env.behind():
		return repair.ErrBehind
	case decides && len(c.lead.inflight) < maxInflight:
		return errLate // this process was paused
	}
	return errNoQuorum
}
