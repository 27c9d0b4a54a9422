package enginetest

import (
	"errors"
	"hash/maphash"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/test/attunetest"
)

// Later wraps an engine, and completes each request at a random time: synchronously, by calling Done before the method
// returns, from another goroutine, or after a delay.
type Later struct {
	consistency.Engine
	Fails   int            // the percentage of requests that fail with ErrMoody
	Delay   time.Duration  // the least time until a request completes
	waiting sync.WaitGroup // requests not answered
	changed atomic.Bool    // a request was changed while the engine owned it
}

var (
	// ErrMoody is the error of the requests that a Later fails on purpose.
	ErrMoody   = errors.New("not today")
	laterSeed  = maphash.MakeSeed()
	laterDelay = 300 * time.Microsecond
)

// AnswerLater returns a function for [config.Hooks.Wrap] that wraps each engine in a Later. The Later is checked when
// the test ends.
func AnswerLater(t testing.TB) func(consistency.Engine) consistency.Engine {
	return func(e consistency.Engine) consistency.Engine {
		l := &Later{Engine: e}
		t.Cleanup(l.Check(t))
		return l
	}
}

// Check returns a function that fails the test if a request was modified while the engine owned it. Call that function
// after the node is closed.
func (e *Later) Check(t testing.TB) func() {
	return func() {
		if e.changed.Load() {
			t.Error("a request was changed before its answer")
		}
	}
}

// Write executes or fails the writes of c at a random time.
func (e *Later) Write(c *attune.Call) bool {
	return e.answer(c, func(failed error) {
		if failed == nil {
			e.Engine.Write(c)
			return
		}
		for i := range c.Res {
			c.Res[i] = attune.Result{Status: attune.Failed, Err: failed}
		}
	})
}

// Barrier passes or fails a barrier at a random time.
func (e *Later) Barrier(c *attune.Call) bool {
	return e.answer(c, func(failed error) {
		c.Err = failed
		if failed == nil {
			e.Engine.Barrier(c)
		}
	})
}

// ReadRepair executes or fails a read repair at a random time.
func (e *Later) ReadRepair(c *attune.Call, key attune.Key, lost attune.Item) bool {
	return e.answer(c, func(failed error) {
		c.Err = failed
		if failed == nil {
			e.Engine.ReadRepair(c, key, lost)
		}
	})
}

func (e *Later) answer(c *attune.Call, fill func(failed error)) bool {
	var failed error
	if rand.IntN(100) < e.Fails {
		failed = ErrMoody
	}
	how := rand.IntN(8)
	if how == 0 && e.Delay == 0 {
		fill(failed)
		return true
	}
	if how == 1 && e.Delay == 0 {
		fill(failed)
		c.Done()
		return false
	}
	before := sumOf(c)
	e.waiting.Add(1)
	answer := func() {
		defer e.waiting.Done()
		if sumOf(c) != before {
			e.changed.Store(true)
		}
		fill(failed)
		c.Session.Seen++
		c.Done()
	}
	if how < 4 && e.Delay == 0 {
		go answer()
	} else {
		time.AfterFunc(e.Delay+rand.N(laterDelay), answer)
	}
	return false
}

// sumOf hashes the memory that a request points to, to detect a change or reuse before the
// response, as the race detector does.
func sumOf(c *attune.Call) uint64 {
	var h maphash.Hash
	h.SetSeed(laterSeed)
	for i := range c.Ops {
		h.Write(c.Ops[i].Key.Text)
		h.Write(c.Ops[i].Value)
	}
	return h.Sum64()
}

// Close waits for the requests in progress, and closes the wrapped engine.
func (e *Later) Close() error {
	e.waiting.Wait()
	return e.Engine.Close()
}

// Held wraps an engine, and holds each request until the test completes it.
type Held struct {
	consistency.Engine
	Asked     chan *HeldCall // receives each request; see Next
	Unhealthy error          // what Health returns
	Skew      int64          // added to the clock, in milliseconds
	Mute      bool           // Close completes no call

	mu  sync.Mutex
	due map[*HeldCall]bool // not answered; guarded by mu
}

// HeldCall is a request that a Held has not completed yet.
type HeldCall struct {
	e    *Held
	Call *attune.Call
	Kind string // "write", "barrier", or "repair" for ReadRepair
	do   func()
}

// Hold sets the hooks of cfg so that the node's engine is wrapped in the returned Held. Its field Engine is set when
// the node opens.
func Hold(cfg *config.Config) *Held {
	h := &Held{Asked: make(chan *HeldCall, 1000), due: make(map[*HeldCall]bool)}
	cfg.Hooks.Wrap = func(e consistency.Engine) consistency.Engine {
		h.Engine = e
		return h
	}
	return h
}

func (e *Held) hold(c *attune.Call, kind string, do func()) bool {
	h := &HeldCall{e, c, kind, do}
	e.mu.Lock()
	e.due[h] = true
	e.mu.Unlock()
	e.Asked <- h
	return false
}

// Write holds the request, with the kind "write".
func (e *Held) Write(c *attune.Call) bool {
	return e.hold(c, "write", func() { e.Engine.Write(c) })
}

// Barrier holds the request, with the kind "barrier".
func (e *Held) Barrier(c *attune.Call) bool {
	return e.hold(c, "barrier", func() { e.Engine.Barrier(c) })
}

// ReadRepair holds the request, with the kind "repair".
func (e *Held) ReadRepair(c *attune.Call, key attune.Key, lost attune.Item) bool {
	return e.hold(c, "repair", func() { e.Engine.ReadRepair(c, key, lost) })
}

// Now returns the time of the wrapped engine plus Skew, in unix milliseconds.
func (e *Held) Now() int64 { return e.Engine.Now() + e.Skew }

// Health returns Unhealthy.
func (e *Held) Health() error { return e.Unhealthy }

// Close fails the requests that are still held, unless Mute is set, and closes the wrapped engine.
func (e *Held) Close() error {
	e.mu.Lock()
	due := e.due
	e.due = make(map[*HeldCall]bool)
	e.mu.Unlock()
	for h := range due {
		if !e.Mute {
			h.Finish(errors.New("engine closed"))
		}
	}
	return e.Engine.Close()
}

// Answer executes the request on the wrapped engine, and completes it.
func (h *HeldCall) Answer() {
	h.do()
	h.Call.Session.Seen++
	h.Finish(nil)
}

// Finish completes the request without executing it. Unless err is nil, the request fails with it.
func (h *HeldCall) Finish(err error) {
	if err != nil {
		h.Call.Err = err
		for i := range h.Call.Res {
			h.Call.Res[i] = attune.Result{Status: attune.Failed, Err: err}
		}
	}
	h.e.mu.Lock()
	delete(h.e.due, h)
	h.e.mu.Unlock()
	h.Call.Done()
}

// Next waits for the next request and returns it. It fails the test if none arrives, or one of another kind.
func (e *Held) Next(t testing.TB, kind string) *HeldCall {
	t.Helper()
	select {
	case h := <-e.Asked:
		if h.Kind != kind {
			t.Fatalf("the engine is asked for a %s, want a %s", h.Kind, kind)
		}
		return h
	case <-time.After(attunetest.Patience):
		t.Fatalf("the engine is not asked for a %s", kind)
		return nil
	}
}

// Quiet fails the test if a request has arrived that Next has not returned.
func (e *Held) Quiet(t testing.TB) {
	t.Helper()
	select {
	case h := <-e.Asked:
		t.Fatalf("the engine is asked for a %s as well", h.Kind)
	default:
	}
}

// Prompt wraps an engine, and reports each write and barrier as asynchronous, but calls Done before it returns.
type Prompt struct{ consistency.Engine }

// Write executes the writes of c, calls c.Done, and returns false.
func (e *Prompt) Write(c *attune.Call) bool { e.Engine.Write(c); c.Done(); return false }

// Barrier passes a barrier, calls c.Done, and returns false.
func (e *Prompt) Barrier(c *attune.Call) bool { e.Engine.Barrier(c); c.Done(); return false }
