package shard

import (
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/env"
)

const (
	// BatchSize is how many commands of a pipeline go to an engine at once, unless memory is borrowed for more.
	BatchSize = 32
	// maxFetch bounds the keys, and fetchBytes the values, that are fetched from a backend in one round trip.
	maxFetch   = 8 * BatchSize
	fetchBytes = 64 << 10
)

// Executor executes the ops of one connection on local shards, in their order. It knows no protocol, and
// never blocks: if an engine or a backend responds later, Get or Write returns false. Then the owner waits for
// Call.Done, and calls Resume. An Executor is used by one goroutine at a time.
type Executor struct {
	// Call is the request to the engine, which owns it while the executor waits. The owner sets Ctx and Done,
	// and may set Session and Trace.
	Call attune.Call
	// Turn is when the owner last began to run, as in a turn of an event loop. Timeouts count from it.
	Turn time.Time
	// Now is the time of the results, in unix milliseconds. The owner sets it before the first op, and the
	// executor advances it after each barrier and each write.
	Now int64
	// Timeout bounds each request to an engine; 0 is no bound. Deadline, unless zero, takes its place.
	Timeout  time.Duration
	Deadline time.Time
	// Scratch must be set while ops are executed.
	Scratch *Scratch
	// Pipeline gives access to the ops that follow a read, so that their values are fetched in the same round trip.
	Pipeline Pipeline
	// Fill, if set, is called for a miss; claimed tells whether a peer is about to store the item. If it
	// returns true, it has begun to look for the item elsewhere, and calls Call.Done afterwards.
	Fill func(claimed bool) bool

	env       *env.Env
	shard     *Shard  // of the current op
	pending   request // in progress
	completed request // its result is not yet consumed by the current read
	barriers  barriers
	basis     basis // of the current read
	bound     writeBound

	// The item's access state before the current read, which wrote a lease.
	used struct {
		fetched  bool
		accessed int64
	}
}

// Pipeline is a sequence of commands.
type Pipeline interface {
	// OpAt returns the op of command i, or nil if that command has none. ok is false past the end.
	OpAt(i int) (op *attune.Op, ok bool)
}

// Scratch is the memory that an Executor needs while it has work. An idle connection has none.
type Scratch struct {
	// Ops are the writes that are executed together, and Results has their results at the same indexes.
	Ops     []attune.Op
	Results []attune.Result

	value []byte // for reads of the local replica
	ahead *ahead // nil until a value is fetched
}

// ValueCapacity returns the bytes of the buffer for values, which grows with them.
func (s *Scratch) ValueCapacity() int { return cap(s.value) }

// results returns room for n results.
func (s *Scratch) results(n int) []attune.Result {
	for len(s.Results) < n {
		s.Results = append(s.Results, attune.Result{})
	}
	return s.Results[:n]
}

// request is a kind of asynchronous request that an executor waits for.
type request uint8

const (
	noRequest      request = iota
	barrierRequest         // for the reads received so far
	fetchRequest           // of the values of the current read and later ones
	repairRequest          // read repair for the current read
	leaseRequest           // the write that the current read requires
	fillRequest            // see Executor.Fill
	writeRequest
)

// NewExecutor returns an executor whose requests end with the controller.
func NewExecutor(e *env.Env) Executor { return Executor{env: e, Call: attune.Call{Ctx: e.Ctx}} }

// Resume processes the response after Call.Done was called. After a Write, the results are then in Scratch.Results.
// After a Get, the owner calls Get again with the same op.
func (x *Executor) Resume() {
	kind := x.pending
	x.pending = noRequest
	switch kind {
	case barrierRequest:
		x.barriers.ended(x.Call.Err)
	case fetchRequest:
		if t := x.Call.Trace; t != nil {
			t.Ended("store get", "the backend has answered")
		}
	case repairRequest:
		if t := x.Call.Trace; t != nil {
			t.Ended("peer get", "peers were asked for the value")
		}
		x.completed = kind
	case leaseRequest:
		x.wrote()
		x.completed = kind
	case writeRequest:
		x.wrote()
	case fillRequest:
		// The key may have been written meanwhile; a miss elsewhere counts only if it was not.
		x.observeAgain()
	}
}

// AwaitsBarrier reports whether the executor waits for a read barrier.
func (x *Executor) AwaitsBarrier() bool { return x.pending == barrierRequest }

// ExpireBarriers makes the next read pass a barrier again. The owner calls it when it has received more
// commands, or changes to another shard.
func (x *Executor) ExpireBarriers() { x.barriers = barriers{} }

// DropFetched discards the values that were fetched ahead. The owner calls it when the indexes of the Pipeline begin to
// refer to other ops.
func (x *Executor) DropFetched() {
	if a := x.Scratch.ahead; a != nil {
		a.reset()
	}
}

// Release drops all references to Scratch, so that the owner may recycle it.
func (x *Executor) Release() {
	x.Scratch, x.shard = nil, nil
	x.Call.Ops, x.Call.Res = nil, nil // they point into it
}

// observeAgain discards the passed barriers and the fetched values, and reads the clock again, because the shard may
// have changed.
func (x *Executor) observeAgain() {
	x.ExpireBarriers()
	x.DropFetched()
	x.Now = x.shard.Engine.Now()
}

// setDeadline sets the deadline of the next request to the engine.
func (x *Executor) setDeadline() {
	if !x.shard.Alone {
		x.Call.Deadline = x.deadline()
	}
}

// deadline returns the deadline of a request that is made now; zero is none.
func (x *Executor) deadline() time.Time {
	switch {
	case !x.Deadline.IsZero():
		return x.Deadline
	case x.Timeout == 0:
		return time.Time{}
	case x.shard.Remote:
		// The turn may have served other connections first, which takes longer if values are
		// written to a backend.
		return time.Now().Add(x.Timeout)
	}
	return x.Turn.Add(x.Timeout)
}

// IsRead reports whether op is executed by [Executor.Get]. Even so, a lease may require a write.
func IsRead(op *attune.Op) bool {
	return op.Verb == attune.Get && !op.Mode.Has(attune.Retime)
}

// OnlyReads reports whether op is a read that creates no item.
func OnlyReads(op *attune.Op) bool { return IsRead(op) && !op.Mode.Has(attune.Vivify) }

// ReturnsValue reports whether the result of op may have a value.
func ReturnsValue(op *attune.Op) bool { return op.Mode.Has(attune.WantValue) }
