// Package owner routes read-modify-write commands, such as incr and cas, to the owner of their key. The owner is a
// preferred member if there is one, and is otherwise chosen by rendezvous hashing, so all members that agree on the
// membership agree on the owner. As long as they agree, such commands on one key are executed one after the other,
// and none is lost.
//
// The owner must have the changes that the client wrote and read on this controller, and this controller must have
// the owner's changes before the client reads again. Neither requests nor responses carry records, since changes are
// replicated within a millisecond anyway. Instead each side names the changes that the other must have applied first
// (the needs), and the other side waits for them. Records in the frames would save that millisecond, but would send
// values twice, need a path around external backends, and at the causal level overtake their dependencies.
//
// An op that may have been executed is never retried. An op that certainly was not executed is sent to the next
// owner, and as a last resort executed here. In that case another member may execute an op on the same key at the
// same time.
//
// A [Router] is a layer above package core, with goroutines and a mutex of its own:
//
//	owner.go     selecting the owner, and routing ops to it
//	hops.go      the ops of a Call for one owner: queued, sent, rerouted or failed
//	forward.go   the frames, and the sender's side; trace.go: tracing
//	serve.go     the owner's side
//	needs.go     waiting for the changes that an op or its result depends on
//	doubt.go     writes after an op whose outcome is unknown
//	handover.go  an owner that stops leaves no op without a response
package owner

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/consistency/forward"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/state"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/internal/report/failure"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// MaxForward limits the bytes of the ops of one Call that are in flight together. It also limits the ops of a
	// frame, unless the ops of a single Call exceed it.
	MaxForward = 256 << 10
	// valueWeight is the size, in bytes, that is assumed for a value in a response. It limits the response to a frame
	// to 64 values.
	valueWeight = 4 << 10
	// maxFlights is how many frames may be in flight to one owner. Meanwhile, ops
	// gather for the next frame.
	maxFlights = 2
	// conditionWait is how long a failed condition waits, at the eventual level, for the change that made it fail to
	// be replicated here.
	conditionWait = 200 * time.Millisecond
	// arriving is a pseudo member id. Under it, Router.sender keeps the hops that have a response but wait for the
	// changes that it depends on, so that they time out like hops without a response.
	arriving = 0
	// leastPatience is the shortest silence after which an owner is bypassed. By then, frames are being relayed
	// around a broken link.
	leastPatience = 700 * time.Millisecond
	// closeTimeout is how long Close waits for the ops that are being executed.
	closeTimeout = 2 * time.Second
)

var (
	// ErrUnknown means that the op was sent to its owner, which did not respond.
	ErrUnknown = failure.OwnerLost
	// ErrUnseen means that the op was executed, but its change or a dependency of it did not arrive here in time.
	ErrUnseen = failure.Unseen
	// ErrNotDone means that the op was not executed.
	ErrNotDone = failure.NotBegun
)

// Options configure a Router.
type Options struct {
	state.Options // the same as the Core's
	Core          *core.Core
	Network       wire.Network
	// Nonce is a number that no other process of this member was given.
	Nonce uint64
	// Budget has the number of shards, which divide the memory for sent answers; it may be nil.
	Budget *budget.Budget
	// Execute decides and applies c.Ops[from:to] here.
	Execute func(c *attune.Call, from, to int)
	// Silence returns how long a member has not responded, as far as that is measured.
	Silence func(id uint64) time.Duration
	// Trace starts a trace of ops from another member. If it is nil, they are not traced.
	Trace func(attune.SpanContext, []attune.Op) *attune.Trace
}

// Router routes ops to the owners of their keys, and executes those on keys that this
// member owns. Its methods may be called concurrently.
type Router struct {
	Options
	live      atomic.Pointer[[]uint64] // see Live
	preferred atomic.Pointer[[]uint64] // see Prefer; nil before its first call
	doubts    doubts
	onHold    atomic.Bool // see Hold

	ctx     context.Context // is cancelled by Close
	cancel  context.CancelCauseFunc
	work    context.Context // is cancelled when Close stops waiting for running ops
	abort   context.CancelCauseFunc
	running sync.WaitGroup
	waiting atomic.Int32 // len(waits)

	mu     sync.Mutex // guards the rest; taken before the core's mutex, never after it
	closed bool
	over   []*routedCall          // Calls whose hops are all done; unlock continues them
	queues map[uint64][]*hop      // the unsent hops for each owner, in order
	sender forward.Sender[[]*hop] // tracks the frames in flight
	ops    []attune.Op            // buffer of encode
	waits  []*wait
	// receiver detects duplicate frames.
	receiver forward.Receiver
	busy     map[uint64]int // frames of each member that are being executed
	// traced holds each member's last TRACE frame, which describes its next FORWARD frame.
	traced map[uint64][]byte
	stats  Stats
}

// Stats are metrics, in ops.
type Stats struct {
	Forwarded uint64 // sent to their owners
	Served    uint64 // executed for other members
	Refused   uint64 // of other members, and not executed
	Unknown   uint64 // outcome unknown
}

// routedCall is a Call with ops that other members execute.
type routedCall struct {
	call     *attune.Call
	deadline time.Time
	patience time.Duration // how long an owner may be silent; 0 is unlimited
	local    bool          // some ops were executed here
	next     int           // the ops before this index are done or in flight
	open     int           // hops that are not done
}

// hop is the ops of a Call that are sent to one owner together.
type hop struct {
	routed *routedCall
	to     uint64
	ops    []int    // indexes into the ops of the Call
	tried  []uint64 // owners that certainly did not execute them
	size   int
	span   attune.SpanID // in a traced Call, the span of the owner's work
	done   bool
}

// New returns a Router, which must be closed.
func New(o Options) *Router {
	r := &Router{
		Options: o, sender: forward.NewSender[[]*hop](o.Nonce), doubts: doubts{keys: make(map[attune.KeyHash]doubt)},
		queues: make(map[uint64][]*hop),
		busy:   make(map[uint64]int), traced: make(map[uint64][]byte), receiver: forward.Receiver{Budget: o.Budget},
	}
	r.ctx, r.cancel = context.WithCancelCause(context.Background())
	r.work, r.abort = context.WithCancelCause(context.Background())
	r.Refresh()
	return r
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

// Of returns the owner of a key: the member of live with the highest score, excluding the members in not. This is
// rendezvous hashing: when a member leaves, only its keys change their owner. Of returns self if no member qualifies.
func Of(live []uint64, self uint64, key attune.KeyHash, not []uint64) uint64 {
	owner, top := self, uint64(0)
	for _, id := range live {
		if score := wire.Mix(id, key[1]); score > top && !slices.Contains(not, id) {
			owner, top = id, score
		}
	}
	return owner
}

// Prefer names members that own all keys while they are live; of several, the last one does. All members must have
// the same list, and an id must be in it before that member is live. The caller must not modify the list afterwards.
func (r *Router) Prefer(ids []uint64) { r.preferred.Store(&ids) }

// ownerAmong is [Of], unless a preferred member is live.
func (r *Router) ownerAmong(live []uint64, key attune.KeyHash, not []uint64) uint64 {
	if r.Core.Slow() { // it rejects the ops of its peers, so its own must go to the same next owner
		not = append(slices.Clip(not), r.ID)
	}
	if preferred := r.preferred.Load(); preferred != nil {
		for _, id := range slices.Backward(*preferred) {
			if slices.Contains(live, id) && !slices.Contains(not, id) {
				return id
			}
		}
	}
	return Of(live, r.ID, key, not)
}

// Owner returns the id of the member that owns a key now.
func (r *Router) Owner(key attune.KeyHash) uint64 { return r.ownerAmong(r.Live(), key, nil) }

// Live returns the sorted ids of the members that can own keys, including this one if it serves. The caller must not
// modify the list.
func (r *Router) Live() []uint64 { return *r.live.Load() }

// Refresh updates Live. It is called when the membership has changed, by the goroutine
// that calls Tick.
func (r *Router) Refresh() {
	live := r.Core.Owners()
	if was := r.live.Load(); was != nil && slices.Equal(*was, live) {
		return
	}
	r.mu.Lock()
	r.live.Store(&live)
	for id, queue := range r.queues {
		if !slices.Contains(live, id) {
			delete(r.queues, id) // there may still be responses to sent ops
			for _, p := range queue {
				r.reroute(p)
			}
		}
	}
	r.unlock()
}

// AllLocal reports whether this member may execute all ops itself, and at once.
func (r *Router) AllLocal(ops []attune.Op) bool {
	return r.localPrefix(ops) == len(ops) && r.doubts.wait(ops) == 0 && !r.mustHold(ops)
}

// mustHold reports whether one of ops must not be decided here yet.
func (r *Router) mustHold(ops []attune.Op) bool {
	for i := range ops {
		if needsOwner(&ops[i]) {
			return r.paused()
		}
	}
	return false
}

// Hold sets whether ops that need an owner wait instead of being executed here, for a change of owners.
func (r *Router) Hold(on bool) { r.onHold.Store(on) }

// paused reports whether ops that need an owner must wait.
func (r *Router) paused() bool { return r.onHold.Load() || r.Core.Absent() }

// Write executes c's ops in order, each on this member or on the owner of its key. It
// returns true if c is complete, and otherwise calls c.Done when it is.
func (r *Router) Write(c *attune.Call) bool {
	t := &routedCall{call: c, deadline: c.Deadline}
	if !c.Deadline.IsZero() {
		t.patience = max(time.Until(c.Deadline)*4/5, leastPatience)
	}
	return r.proceed(t) && r.complete(t)
}

// localPrefix returns how many of the leading ops are executed here.
func (r *Router) localPrefix(ops []attune.Op) (n int) {
	live := r.Live()
	for n < len(ops) && (!needsOwner(&ops[n]) || r.ownerAmong(live, ops[n].Key.Hash, nil) == r.ID) {
		n++
	}
	return n
}

// proceed continues a Call. It reports false if the Call is postponed or has ops in flight; the last response then
// continues it. Consecutive ops for other members are in flight together. Ops on one key go to one owner, in order.
func (r *Router) proceed(t *routedCall) bool {
	c := t.call
	for t.next < len(c.Ops) {
		if err := r.refusal(t); err != nil {
			for i := t.next; i < len(c.Ops); i++ {
				c.Res[i] = attune.Result{Status: attune.Failed, Err: err}
			}
			return true
		}
		at := t.next
		if end := at + r.localPrefix(c.Ops[at:]); end > at {
			if wait := r.doubts.wait(c.Ops[at:end]); wait > 0 {
				r.postpone(t, wait, wait+2*peers.DigestEvery) // extend the deadline rather than fail the op
				return false
			}
			if r.mustHold(c.Ops[at:end]) {
				r.postpone(t, peers.DigestEvery/2, 0)
				return false
			}
			r.Execute(c, at, end)
			t.local, t.next = true, end
			continue
		}
		var run []int
		for size := 0; t.next < len(c.Ops) && needsOwner(&c.Ops[t.next]) && size < MaxForward; t.next++ {
			run = append(run, t.next)
			size += weight(&c.Ops[t.next])
		}
		r.mu.Lock()
		r.dispatch(t, run, nil)
		r.unlock()
		return false
	}
	return true
}

// refusal returns why no more ops of a Call are begun, or nil.
func (r *Router) refusal(t *routedCall) error {
	if overdue(t.deadline) {
		return ErrNotDone
	}
	return context.Cause(r.ctx)
}

// postpone continues a Call after wait. If less than least remains until the deadline, it extends the deadline.
func (r *Router) postpone(t *routedCall, wait, least time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if end := time.Now().Add(least); least > 0 && !t.deadline.IsZero() && t.deadline.Before(end) {
		t.deadline = end
	}
	r.spawn(func() {
		sleep.For(r.ctx, wait)
		r.resume(t)
	})
}

// resume continues a Call, and ends it if it is complete.
func (r *Router) resume(t *routedCall) {
	if r.proceed(t) && r.complete(t) {
		t.call.Done()
	}
}

// complete is called when all ops of a Call have results. It reports false if the Call must still wait for the write
// acknowledgements of ops executed here. An owner waits for the acknowledgements of the ops that it executes.
func (r *Router) complete(t *routedCall) bool { return !t.local || !r.Core.AwaitAcks(t.call) }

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

// unlock releases r.mu and continues the Calls whose hops are complete.
func (r *Router) unlock() {
	over := r.over
	r.over = nil
	for i, t := range over {
		if t.next < len(t.call.Ops) {
			r.spawn(func() { r.resume(t) })
			over[i] = nil
		}
	}
	r.mu.Unlock()
	for _, t := range over {
		if t != nil {
			r.resume(t)
		}
	}
}

// spawn runs fn on a goroutine. The caller holds r.mu. Once r is closed, fn only fails its Call, and Close does not
// wait for it.
func (r *Router) spawn(fn func()) {
	if r.closed {
		go fn()
	} else {
		r.running.Go(fn)
	}
}

// Step receives any frame of another member. It handles the frames about ops, and passes the others to the core.
func (r *Router) Step(from uint64, kind byte, body []byte) {
	switch {
	case kind != wire.FrameForward && kind != wire.FrameAnswer && kind != wire.FrameTrace:
		r.Core.Step(from, kind, body)
		r.progress()
	case r.Core.Bars(from):
	case kind == wire.FrameForward:
		r.onForward(from, body)
	case kind == wire.FrameTrace:
		r.onTrace(from, body)
	default:
		r.onAnswer(from, body)
	}
}

// Down is called when a connection to a member broke. Ops sent to it may have been
// executed.
func (r *Router) Down(id uint64, class cluster.Class) {
	if class != cluster.Calls {
		return
	}
	r.mu.Lock()
	defer r.unlock()
	for _, hops := range r.sender.TakeAll(id) {
		for _, p := range hops {
			r.lost(p)
		}
	}
	r.sendQueued(id)
}

// Tick expires Calls and sends queued ops. It is called about every [peers.DigestEvery].
func (r *Router) Tick() {
	r.Refresh()
	r.progress() // the core's tick may have applied changes that ops wait for
	r.doubts.resolve(r.Core.CompleteUntil)
	r.mu.Lock()
	defer r.unlock()
	r.sender.DeleteFunc(func(hops []*hop) bool {
		for _, p := range hops {
			if overdue(p.routed.deadline) || r.ownerTooSilent(p) {
				r.lost(p)
			}
		}
		return !slices.ContainsFunc(hops, func(p *hop) bool { return !p.done })
	})
	for id, queue := range r.queues {
		for _, p := range queue {
			if !p.done && overdue(p.routed.deadline) {
				r.fail(p, ErrNotDone)
			}
		}
		r.sendQueued(id)
	}
}

// Close rejects ops of other members from now on, and waits for those that are being
// executed. Ops of this member's clients that have no response by then fail. It must be called before
// this member leaves the cluster, so that the senders receive the results.
func (r *Router) Close() {
	r.mu.Lock()
	r.closed = true
	r.cancel(core.ErrClosed)
	r.mu.Unlock()
	timeout := time.AfterFunc(closeTimeout, func() { r.abort(core.ErrClosed) })
	r.running.Wait()
	timeout.Stop()
	r.abort(core.ErrClosed)
	r.failOpenHops()
}

// Stats returns the metrics.
func (r *Router) Stats() Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stats
}
