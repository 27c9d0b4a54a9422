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
	"github.com/attunekv/attune/internal/tests/attunetest"
)

// Later is an engine that answers when it likes: at once, before its call has
// returned, a moment after, or some time after.
type Later struct {
	consistency.Engine
	Fails   int            // of a hundred requests
	Delay   time.Duration  // at least
	waiting sync.WaitGroup // requests not answered
	changed atomic.Bool    // a request was changed while the engine owned it
}

var (
	ErrMoody   = errors.New("not today")
	laterSeed  = maphash.MakeSeed()
	laterDelay = 300 * time.Microsecond
)

// AnswerLater is a Hooks.Wrap for an engine that answers later.
func AnswerLater(t testing.TB) func(consistency.Engine) consistency.Engine {
	return func(e consistency.Engine) consistency.Engine {
		l := &Later{Engine: e}
		t.Cleanup(l.Check(t))
		return l
	}
}

// Check is to be called when the node is closed.
func (e *Later) Check(t testing.TB) func() {
	return func() {
		if e.changed.Load() {
			t.Error("a request was changed before its answer")
		}
	}
}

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

func (e *Later) Barrier(c *attune.Call) bool {
	return e.answer(c, func(failed error) {
		c.Err = failed
		if failed == nil {
			e.Engine.Barrier(c)
		}
	})
}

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

func (e *Later) Close() error {
	e.waiting.Wait()
	return e.Engine.Close()
}

// Held is an engine that answers when the test says so.
type Held struct {
	consistency.Engine
	Asked     chan *HeldCall
	Unhealthy error
	Skew      int64 // of its clock, milliseconds
	Mute      bool  // Close completes no call

	mu  sync.Mutex
	due map[*HeldCall]bool // not answered; guarded by mu
}

// HeldCall is a request under way.
type HeldCall struct {
	e    *Held
	Call *attune.Call
	Kind string // write, barrier or recover
	do   func()
}

// Hold has the node of cfg answer when the test says so. The engine is there once the
// node is.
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

func (e *Held) Write(c *attune.Call) bool {
	return e.hold(c, "write", func() { e.Engine.Write(c) })
}

func (e *Held) Barrier(c *attune.Call) bool {
	return e.hold(c, "barrier", func() { e.Engine.Barrier(c) })
}

func (e *Held) ReadRepair(c *attune.Call, key attune.Key, lost attune.Item) bool {
	return e.hold(c, "recover", func() { e.Engine.ReadRepair(c, key, lost) })
}

func (e *Held) Now() int64 { return e.Engine.Now() + e.Skew }

func (e *Held) Health() error { return e.Unhealthy }

// Close answers what it owes, as an engine may.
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

// Answer carries the request out.
func (h *HeldCall) Answer() {
	h.do()
	h.Call.Session.Seen++
	h.Finish(nil)
}

// Finish says that the request was carried out, or failed.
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

// Next is the next request the engine is asked.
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

// Quiet wants the engine asked nothing more.
func (e *Held) Quiet(t testing.TB) {
	t.Helper()
	select {
	case h := <-e.Asked:
		t.Fatalf("the engine is asked for a %s as well", h.Kind)
	default:
	}
}

// Prompt answers later, but before the call returns.
type Prompt struct{ consistency.Engine }

func (e *Prompt) Write(c *attune.Call) bool   { e.Engine.Write(c); c.Done(); return false }
func (e *Prompt) Barrier(c *attune.Call) bool { e.Engine.Barrier(c); c.Done(); return false }
