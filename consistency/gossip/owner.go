package gossip

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/forward"
)

// Read-modify-write commands, such as incr and cas, are executed by the key's owner: one
// member, chosen by rendezvous hashing, so that all members which agree on the
// membership agree on the owner. While they do, such commands on one key are executed
// one after the other, and none is lost. This file selects the owner and routes ops to
// it; forward.go has the frames, and serve.go the owner's side.
//
// The owner must have what the client wrote and read on this controller, and this
// controller must have what the owner wrote before the client reads again. Neither requests
// nor responses carry records: changes are replicated anyway, a millisecond later or sooner,
// so each side names the changes that the other must have applied first (needs), and the
// other waits for them. Records in the frames would save that millisecond, but would carry
// values twice, need a path around external backends, and at the causal level overtake their
// dependencies.
//
// An op that may have been executed is never retried. One that certainly was not is sent to
// the next owner, and at last executed here: then another member may execute an op on the
// same key at the same time.

const (
	// maxForward bounds the ops of one Call that are under way together, and those
	// of a frame unless one Call's are more, in bytes.
	maxForward = 256 << 10
	// valueWeight is the size that an op with a value in its response counts as. It
	// bounds the response to a frame: 64 values.
	valueWeight = 4 << 10
	// maxFlights is how many frames may be in flight to one owner. Meanwhile, ops
	// gather for the next frame.
	maxFlights = 2
	// arrival is how long a failed condition waits, at the eventual level, for the change
	// that made it fail to be replicated here.
	arrival = 200 * time.Millisecond
	// arriving is no member: the sender keeps under it the hops that have an answer, and wait for
	// changes that it depends on, so that they time out as those without one do.
	arriving = 0
	// silence is the time without a digest after which a member owns no keys.
	silence = 2*idleEvery + 500*time.Millisecond
)

var (
	// errUnknown: the op was sent to its owner, which did not respond.
	errUnknown = errors.New("outcome unknown: the owner of the key does not respond")
	// errUnseen: it was executed, and must not be visible before its dependencies.
	errUnseen = errors.New("executed, but changes that it depends on did not arrive here in time")
	// errNotDone: it was not executed.
	errNotDone = errors.New("timed out before it could be carried out; see op-timeout")
)

// owners routes ops to the owners of their keys, and executes those on keys that this
// member owns.
type owners struct {
	k *core
	// execute is Engine.execute.
	execute func(c *attune.Call, from, to int)
	// room waits until the backend has room for a Call that another member sent, and
	// reports false if its time is over first; nil: there is always room.
	room func(c *attune.Call) bool
	// disconnect closes the connections to a member and drops the frames in transit on them; nil:
	// there are none.
	disconnect func(id uint64)
	// live are the members that can own keys, including this one.
	live atomic.Pointer[[]uint64]
	// traceOf traces ops of other members; nil: they are not traced. See trace.go.
	traceOf func(attune.SpanContext, []attune.Op) *attune.Trace

	ctx     context.Context // ends with close
	cancel  context.CancelCauseFunc
	work    context.Context // ends when close gives up waiting
	abort   context.CancelCauseFunc
	running sync.WaitGroup
	waiting atomic.Int32 // len(waits)

	mu     sync.Mutex // guards the rest; taken before core.mu, never after it
	closed bool
	over   []*routedCall          // all hops are done: unlock continues them
	queues map[uint64][]*hop      // for each owner, in order
	sender forward.Sender[[]*hop] // of frames
	ops    []attune.Op            // memory for encoding
	waits  map[*wait]struct{}
	// receiver detects duplicate frames.
	receiver forward.Receiver
	busy     map[uint64]int // frames of each member that are being executed
	// traced is the TRACE frame of each member, about the frame that it sends next.
	traced map[uint64][]byte
	counts ownerCounts
}

// ownerCounts are metrics, in ops.
type ownerCounts struct {
	forwarded uint64 // sent to their owners
	served    uint64 // executed for other members
	refused   uint64 // of other members, and not executed
	unknown   uint64 // outcome unknown
}

// routedCall is a Call with ops that other members execute.
type routedCall struct {
	call     *attune.Call
	deadline time.Time
	local    bool // some ops were executed here
	next     int  // the ops before it are done or in flight
	open     int  // hops that are not done
}

// hop is the ops of a Call that are sent to one owner together.
type hop struct {
	routed *routedCall
	to     uint64
	ops    []int    // of the Call
	tried  []uint64 // owners that certainly did not execute them
	size   int
	span   attune.SpanID // of a traced Call: the owner's part
	done   bool
}

// newOwners needs a nonce that no other process of this member was given.
func newOwners(k *core, nonce uint64, execute func(c *attune.Call, from, to int)) *owners {
	h := &owners{
		k: k, execute: execute, sender: forward.NewSender[[]*hop](nonce),
		queues: make(map[uint64][]*hop), waits: make(map[*wait]struct{}),
		busy: make(map[uint64]int), traced: make(map[uint64][]byte),
	}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	h.work, h.abort = context.WithCancelCause(context.Background())
	h.refresh()
	return h
}

// needsOwner reports whether an op must be executed by its key's owner. A plain delete need not,
// although its response shows whether there was an item: it takes effect in any case.
func needsOwner(op *attune.Op) bool {
	switch op.Verb {
	case attune.Flush:
		return false
	case attune.Get:
		return op.Mode&(attune.Lease|attune.Vivify|attune.Retime) != 0
	case attune.Delete:
		return op.Mode&(attune.IfCAS|attune.Invalidate|attune.Clear) != 0
	}
	return !op.Blind() && !op.Fills()
}

// ownerOf is the member with the highest score for a key, without those in not
// (rendezvous hashing: when a member leaves, only its keys change their owner). It is self
// if there is no other.
func ownerOf(live []uint64, self uint64, key attune.KeyHash, not []uint64) uint64 {
	owner, top := self, uint64(0)
	for _, id := range live {
		if score := mix(id, key[1]); score > top && !slices.Contains(not, id) {
			owner, top = id, score
		}
	}
	return owner
}

// refresh updates live. It is called when the membership has changed, by the goroutine
// that calls tick.
func (h *owners) refresh() {
	live := h.k.owners()
	if was := h.live.Load(); was != nil && slices.Equal(*was, live) {
		return
	}
	h.mu.Lock()
	h.live.Store(&live)
	for id, queue := range h.queues {
		if !slices.Contains(live, id) {
			delete(h.queues, id) // there may still be responses to sent ops
			for _, p := range queue {
				h.reroute(p)
			}
		}
	}
	h.unlock()
}

// owners are the members that can own keys, by id. Members that send no digests to this one
// are known by membership gossip alone; one that does not serve rejects the ops, which then
// go to the owner that its neighbours know.
func (k *core) owners() []uint64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := k.clock.mono()
	var ids []uint64
	if k.serves() {
		ids = append(ids, k.id)
	}
	for id, p := range k.peers {
		if p.alive && (!p.neighbour || p.ready && now-p.lastDigest < silence) {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// allLocal reports whether this member may execute all ops itself, and at once.
func (h *owners) allLocal(ops []attune.Op) bool {
	return h.local(ops) == len(ops) && h.k.doubtWait(ops) == 0 && !h.holds(ops)
}

// write executes c's ops in order, each on this member or on the owner of its key. It
// returns true if c is complete, and otherwise calls c.Done when it is.
func (h *owners) write(c *attune.Call) bool {
	t := &routedCall{call: c, deadline: c.Deadline}
	return h.proceed(t) && h.complete(t)
}

// local is how many ops, from the first one on, are executed here.
func (h *owners) local(ops []attune.Op) (n int) {
	live := *h.live.Load()
	for n < len(ops) && (!needsOwner(&ops[n]) || ownerOf(live, h.k.id, ops[n].Key.Hash, nil) == h.k.id) {
		n++
	}
	return n
}

// proceed continues a Call. False: some ops are in flight, and the last response continues it.
// Neighbouring ops for other members are in flight together; those on one key go to one owner, in
// order.
func (h *owners) proceed(t *routedCall) bool {
	c := t.call
	for t.next < len(c.Ops) {
		if overdue(t.deadline) {
			for i := t.next; i < len(c.Ops); i++ {
				c.Res[i] = attune.Result{Status: attune.Failed, Err: errNotDone}
			}
			return true
		}
		at := t.next
		if end := at + h.local(c.Ops[at:]); end > at {
			if wait := h.k.doubtWait(c.Ops[at:end]); wait > 0 {
				h.postpone(t, wait, wait+2*digestEvery) // rather late than not at all
				return false
			}
			if h.holds(c.Ops[at:end]) {
				h.postpone(t, digestEvery/2, 0)
				return false
			}
			h.execute(c, at, end)
			t.local, t.next = true, end
			continue
		}
		var run []int
		for size := 0; t.next < len(c.Ops) && needsOwner(&c.Ops[t.next]) && size < maxForward; t.next++ {
			run = append(run, t.next)
			size += weight(&c.Ops[t.next])
		}
		h.mu.Lock()
		h.dispatch(t, run, nil)
		h.unlock()
		return false
	}
	return true
}

// postpone continues a Call after wait, extending its time left to least.
func (h *owners) postpone(t *routedCall, wait, least time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if end := time.Now().Add(least); least > 0 && !t.deadline.IsZero() && t.deadline.Before(end) {
		t.deadline = end
	}
	h.spawn(func() {
		select {
		case <-time.After(wait):
		case <-h.ctx.Done():
		}
		h.resume(t)
	})
}

// resume continues a Call, and ends it if it is complete.
func (h *owners) resume(t *routedCall) {
	if h.proceed(t) && h.complete(t) {
		t.call.Done()
	}
}

// complete reports whether a Call is complete, all ops of which have results. Write
// acknowledgements are awaited for ops executed here; an owner awaits those of its own part.
func (h *owners) complete(t *routedCall) bool { return !t.local || !h.k.await(t.call) }

// weight is the approximate size of an op, or of its response, in a frame.
func weight(op *attune.Op) int {
	n := len(op.Key.Text) + len(op.Value) + 16
	if op.Mode.Has(attune.WantValue) {
		n += valueWeight
	}
	return n
}

// overdue reports whether a deadline has passed; the zero one never does.
func overdue(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

// dispatch sends ops of a Call to their owners.
func (h *owners) dispatch(t *routedCall, ops []int, tried []uint64) {
	live := *h.live.Load()
	var hops []*hop
	for _, i := range ops {
		op := &t.call.Ops[i]
		to := ownerOf(live, h.k.id, op.Key.Hash, tried)
		at := slices.IndexFunc(hops, func(p *hop) bool { return p.to == to })
		if at < 0 {
			at = len(hops)
			hops = append(hops, &hop{routed: t, to: to, tried: tried})
		}
		hops[at].ops = append(hops[at].ops, i)
		hops[at].size += weight(op)
	}
	t.open += len(hops)
	for _, p := range hops {
		if p.to == h.k.id {
			h.spawn(func() { h.executeLocal(p) })
			continue
		}
		h.queues[p.to] = append(h.queues[p.to], p)
		h.launch(p.to)
	}
}

// executeLocal executes a hop's ops on this member.
func (h *owners) executeLocal(p *hop) {
	if !h.present(p.routed.deadline) {
		h.mu.Lock()
		h.fail(p, errNotDone)
		h.unlock()
		return
	}
	for i := 0; i < len(p.ops); {
		from := i
		for i++; i < len(p.ops) && p.ops[i] == p.ops[i-1]+1; i++ {
		}
		h.execute(p.routed.call, p.ops[from], p.ops[i-1]+1)
	}
	h.mu.Lock()
	p.routed.local = true
	h.arrived(p)
	h.unlock()
}

// launch sends queued hops, up to maxFlights frames.
func (h *owners) launch(to uint64) {
	for len(h.queues[to]) > 0 && h.sender.Len(to) < maxFlights {
		var hops []*hop
		queue, n, size := h.queues[to], 0, 0
		for ; n < len(queue) && (len(hops) == 0 || size+queue[n].size <= maxForward); n++ {
			if p := queue[n]; !p.done {
				hops = append(hops, p)
				size += p.size
			}
		}
		h.queues[to] = slices.Delete(queue, 0, n)
		if len(hops) == 0 {
			continue
		}
		number := h.sender.Next()
		h.announce(number, hops, to)
		if !h.k.env.send(to, cluster.Calls, frameForward, h.encode(number, hops, to, size)) {
			for _, p := range hops {
				h.reroute(p)
			}
			continue
		}
		h.sender.Sent(to, number, 0, hops, 0)
		for _, p := range hops {
			if t := p.routed.call.Trace; t != nil {
				t.Left(p.span, "forward", "sent to the owner of its key, "+h.k.nameOf(to))
			}
			h.counts.forwarded += uint64(len(p.ops))
		}
	}
}

// reroute sends a hop, which certainly was not executed, to the next owners.
func (h *owners) reroute(p *hop) {
	if p.done {
		return
	}
	h.dispatch(p.routed, p.ops, append(slices.Clip(p.tried), p.to))
	h.arrived(p) // its ops belong to other hops now
}

// lost fails a hop whose outcome is unknown.
func (h *owners) lost(p *hop) {
	if !p.done {
		h.counts.unknown += uint64(len(p.ops))
		h.unsure(p, errUnknown)
	}
}

// unsure fails a hop that was, or may have been, executed.
func (h *owners) unsure(p *hop, err error) {
	left := time.Duration(0)
	if err == errUnknown && !overdue(p.routed.deadline) {
		// The connection broke. The owner may have the op, and wait for changes that it needs.
		left = needsTimeout + stuckAfter
		if t := p.routed; !t.deadline.IsZero() {
			left = min(left, time.Until(t.deadline))
		}
	}
	h.k.doubt(p.routed.call.Ops, p.ops, p.to, left)
	h.fail(p, err)
}

func (h *owners) fail(p *hop, err error) {
	for _, i := range p.ops {
		p.routed.call.Res[i] = attune.Result{Status: attune.Failed, Err: err}
	}
	h.arrived(p)
}

// arrived notes that a hop has its results.
func (h *owners) arrived(p *hop) {
	t := p.routed
	p.done = true
	if t.open--; t.open == 0 {
		h.over = append(h.over, t)
	}
}

// unlock releases h.mu and continues the Calls whose hops are complete.
func (h *owners) unlock() {
	over := h.over
	h.over = nil
	for i, t := range over {
		if t.next < len(t.call.Ops) {
			h.spawn(func() { h.resume(t) })
			over[i] = nil
		}
	}
	h.mu.Unlock()
	for _, t := range over {
		if t != nil {
			h.resume(t)
		}
	}
}

// spawn runs fn on a goroutine, unless h is closed. Called with h.mu.
func (h *owners) spawn(fn func()) {
	if !h.closed {
		h.running.Go(fn)
	}
}

// down is called when a connection to a member broke. Ops sent to it may have been
// executed.
func (h *owners) down(id uint64, class cluster.Class) {
	if class != cluster.Calls {
		return
	}
	h.mu.Lock()
	defer h.unlock()
	for _, hops := range h.sender.TakeAll(id) {
		for _, p := range hops {
			h.lost(p)
		}
	}
	h.launch(id)
}

// tick expires Calls and sends queued ops. It is called about every digestEvery.
func (h *owners) tick() {
	h.refresh()
	h.progress() // the core's tick may have applied changes that ops wait for
	if h.disconnect != nil {
		for _, id := range h.k.stalePeers() {
			h.disconnect(id)
		}
	}
	h.mu.Lock()
	defer h.unlock()
	h.sender.DeleteFunc(func(hops []*hop) bool {
		for _, p := range hops {
			if overdue(p.routed.deadline) {
				h.lost(p)
			}
		}
		return !slices.ContainsFunc(hops, func(p *hop) bool { return !p.done })
	})
	for id, queue := range h.queues {
		for _, p := range queue {
			if !p.done && overdue(p.routed.deadline) {
				h.fail(p, errNotDone)
			}
		}
		h.launch(id)
	}
}

// close rejects ops of other members from now on, and waits for those that are being
// executed. Ops in flight for this member's clients get no response. It must be called before
// this member leaves the cluster, so that the senders receive the results.
func (h *owners) close() {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	h.cancel(errClosed)
	timeout := time.AfterFunc(leaveTimeout, func() { h.abort(errClosed) })
	h.running.Wait()
	timeout.Stop()
	h.abort(errClosed)
}

// counters returns the metrics.
func (h *owners) counters() ownerCounts {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.counts
}
