package consistency

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/report/failure"
)

// Level is what a cluster promises its clients.
type Level uint8

// The levels, strongest first.
const (
	Linearizable Level = iota
	Sequential
	Causal
	Eventual
)

var levelNames = [...]string{"linearizable", "sequential", "causal", "eventual"}

// String returns the name of the level.
func (l Level) String() string { return levelNames[l] }

// ParseLevel reads a level's name; "linearizability" is accepted too.
func ParseLevel(s string) (Level, error) {
	if strings.EqualFold(s, "linearizability") {
		return Linearizable, nil
	}
	for i, name := range levelNames {
		if strings.EqualFold(s, name) {
			return Level(i), nil
		}
	}
	return 0, fmt.Errorf("unknown consistency level %q: choose linearizable, sequential, causal or eventual", s)
}

// ErrTimeout is the error of a request that waited for a backend until its deadline: the backend is slow or hung,
// or op-timeout is too short for it.
var ErrTimeout = failure.BackendTimeout

// Engine implements a level for one shard.
//
// Write, Barrier and ReadRepair store their results in the [attune.Call], and block on nothing but locks: neither on
// peers nor on an external backend. If one returns true, the Call is complete. If it returns false, it calls c.Done
// once when the Call is complete: from any goroutine, possibly before it has returned, and with locks held, since Done
// neither blocks nor calls the engine. A Call has one request in progress at a time; until it is complete, the caller
// neither modifies nor reads the Call.
//
// An engine gives up at c.Deadline, and may do so as soon as c.Ctx ends, as the results are not
// read any more.
type Engine interface {
	// Write decides and applies c.Ops in order, all of them in flight together; c.Res[i] is
	// the result of c.Ops[i] (len(c.Res) == len(c.Ops)). The Call completes when the level
	// allows acknowledging the last op. A failed op has Status Failed, and its outcome may
	// be unknown: the response is always SERVER_ERROR. Values in c.Res may be in buffers of
	// the engine, and are valid until the next request with the same Call.
	Write(c *attune.Call) bool
	// Barrier completes once the local replica may serve any read that began before the call. It sets c.Err if the
	// level cannot be guaranteed now.
	Barrier(c *attune.Call) bool
	// Latest, Recent and Monotonic are barriers for reads at another level than the engine's. After Latest the
	// replica has every write that was acknowledged before the call. After Recent it has the writes of the replicas
	// that respond, which are a majority. After Monotonic it has the writes that c.Session has seen.
	Latest(c *attune.Call) bool
	Recent(c *attune.Call) bool
	Monotonic(c *attune.Call) bool
	// ReadRepair is called when the backend has lost the bytes of an item in the index. c.Res[0].Item (len(c.Res)
	// == 1) is the item with the bytes of a peer or, if no peer has them, the zero Item, after exactly that version
	// was removed: a miss. At causal and eventual an expired Item is a miss, too, without a removal. c.Err is set
	// if the item could be neither fetched nor removed now. An engine whose clock may stand still has a method
	// Due(expires int64) bool: an item that is due may be passed to ReadRepair as well, which advances the clock.
	ReadRepair(c *attune.Call, key attune.Key, lost attune.Item) bool
	// Now is the engine's clock for expiry, in unix milliseconds. A Barrier may advance both
	// the replica and this clock, so a read after a Barrier must call Now after it, too.
	Now() int64
	// Ready is closed when the level is first served.
	Ready() <-chan struct{}
	// Health returns why the level is not served now; nil if it is.
	Health() error
	// Close stops what Open started and waits for it. Calls in progress fail, or are never
	// completed.
	Close() error
}

// Barrier is [Engine.Barrier] for callers that may block: it returns once the replica may serve a read of session
// that begins now. If timeout is 0, only ctx limits the wait.
func Barrier(ctx context.Context, e Engine, session attune.Session, timeout time.Duration) error {
	passed := make(chan struct{})
	c := &attune.Call{Ctx: ctx, Done: func() { close(passed) }, Session: session}
	if timeout > 0 {
		c.Deadline = time.Now().Add(timeout)
	}
	if e.Barrier(c) {
		return c.Err
	}
	select {
	case <-passed:
		return c.Err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
