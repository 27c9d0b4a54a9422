package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// Target is a controller to which clients connect.
type Target struct {
	Name, Addr string
	Dialer     Dialer `json:"-"` // nil: no TLS, and no login
	// BatchTimeout is how long [ReadAll] and [DeleteAll] wait for the responses to 100 commands; 0 is 10 s.
	BatchTimeout time.Duration `json:"-"`
}

// Dialer connects to servers that use TLS or require a login.
type Dialer interface {
	Dial(ctx context.Context, addr string) (net.Conn, error)
}

// Recorder has clients execute a workload and records the results.
type Recorder struct {
	Targets  []Target
	Clients  int
	Workload Workload
	// Size is the size to which values are padded, in bytes, for a workload without appends.
	Size int
	// Hop sends every command to a random controller, over a new connection. Otherwise a client
	// stays at its controller until a command is Unknown.
	Hop bool
	// Stay keeps a client at its controller in any case, so that both sides of a partition have clients.
	Stay bool
	// Pause is the average pause of a client between two commands. Without pauses a history is
	// soon too long for a search.
	Pause time.Duration
	// Timeout is how long a client waits for a response; 0 is 3 s.
	Timeout time.Duration
	// Seed determines the commands, but not their timing.
	Seed uint64

	start    time.Time
	clients  atomic.Int64
	sessions atomic.Int64
	progress atomic.Int64
	mu       sync.Mutex
	events   History // guarded by mu
}

// afterUnknown is how long a client waits after a command of unknown outcome. Then it only
// reads until a read succeeds: reads of unknown outcome can be ignored, but writes may take
// effect at any later time, which a search must try.
const afterUnknown = 50 * time.Millisecond

// Run records until ctx ends. It must be called only once.
func (r *Recorder) Run(ctx context.Context) History {
	r.Begin()
	if r.Workload.Name == Bursts.Name {
		r.bursts(ctx)
		return r.History()
	}
	var wg sync.WaitGroup
	for i := range r.Clients {
		wg.Go(func() { r.client(ctx, i) })
	}
	wg.Wait()
	return r.History()
}

// History returns the recorded events: those of Do and, once it has ended, those of Run.
func (r *Recorder) History() History {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.events)
}

// Keys returns the keys that the workload has used so far, for workloads that replace their
// keys.
func (r *Recorder) Keys() (keys []string) {
	if r.Workload.Turn == 0 {
		return nil
	}
	for turn := range r.Workload.turn(r.progress.Load()) + 1 {
		for i := range r.Workload.Keys {
			keys = append(keys, r.Workload.key(turn, i))
		}
	}
	return keys
}

// Do has a new client execute one command, in addition to those of the workload, and records
// it. It may be called on any goroutine after Begin.
func (r *Recorder) Do(target Target, op Op) Outcome {
	conn, err := Dial(target, false, r.Timeout)
	if err != nil {
		return Outcome{Value: err.Error()}
	}
	defer conn.Close()
	e := Event{Node: target.Name, Op: op, Call: r.Now()}
	e.Out = conn.Do(op, r.Size)
	e.Return = r.Now()
	if e.Out.Status == Unknown {
		e.Return = Forever
	}
	r.Add(e)
	return e.Out
}

// Add records an event from elsewhere, such as a loss that a test has caused. It sets client
// and session.
func (r *Recorder) Add(e Event) {
	e.Client, e.Session = int(r.clients.Add(1)), int(r.sessions.Add(1))
	r.mu.Lock()
	defer r.mu.Unlock()
	r.events = append(r.events, e)
}

// Removed records that any of Keys may have been lost since a certain time, with the backend of
// a controller: as deletes of unknown outcome.
func (r *Recorder) Removed(since int64) {
	for _, key := range r.Keys() {
		r.Add(Event{Node: "backend", Op: Op{Kind: Delete, Key: key}, Call: since, Return: Forever})
	}
}

// Begin starts the clock. Run does so if it was not called.
func (r *Recorder) Begin() {
	if r.start.IsZero() {
		r.start = time.Now()
	}
	if r.Timeout == 0 {
		r.Timeout = 3 * time.Second
	}
}

// Now returns the time of the history's clock.
func (r *Recorder) Now() int64 { return int64(time.Since(r.start)) }

// Time converts a time of the history to wall clock time.
func (r *Recorder) Time(at int64) time.Time { return r.start.Add(time.Duration(at)) }

// Answered returns the number of completed commands so far.
func (r *Recorder) Answered() int64 { return r.progress.Load() }

// worker is a sequence of clients: after a command of unknown outcome, a new client continues.
type worker struct {
	*Recorder
	rand    *rand.Rand
	text    bool
	wary    bool // its last command had no valid response
	client  int
	session int
	target  int
	conn    *Client
	events  History
}

func (r *Recorder) newWorker(n int) *worker {
	// Every fourth client uses the dialect that does not return the versions of writes.
	w := &worker{Recorder: r, rand: rand.New(rand.NewPCG(r.Seed, uint64(n))), text: n%4 == 3 && r.Workload.Name != MixedLevelsName, target: n}
	w.client = int(r.clients.Add(1))
	return w
}

// finish adds the events of w to the history.
func (w *worker) finish() {
	w.disconnect()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.Recorder.events = append(w.Recorder.events, w.events...)
}

func (r *Recorder) client(ctx context.Context, n int) {
	w := r.newWorker(n)
	defer w.finish()
	gen := NewGen(&r.Workload, n, w.rand, &r.progress)
	for ctx.Err() == nil {
		op := gen.Next(w.wary)
		out, answered := w.attempt(ctx, op)
		if !answered {
			continue
		}
		gen.Observe(op, out)
		if r.Pause > 0 {
			sleep.For(ctx, time.Duration(w.rand.Int64N(int64(2*r.Pause))))
		}
	}
}

// attempt executes op, and reports whether it got a valid response. If not, it prepares the next connection.
func (w *worker) attempt(ctx context.Context, op Op) (out Outcome, answered bool) {
	out, asked := w.do(ctx, op)
	if out.Status != Unknown && out.Status != Broken {
		w.wary = false
		w.progress.Add(1)
		return out, true
	}
	if asked {
		w.disconnect()
		w.client = int(w.clients.Add(1))
		w.wary = true
	}
	w.moveOn()
	sleep.For(ctx, afterUnknown)
	return out, false
}

// moveOn chooses the controller for the next connection, after a failure.
func (w *worker) moveOn() {
	if !w.Stay {
		w.target++
	}
}

// do executes op and records it, unless no connection is possible.
func (w *worker) do(ctx context.Context, op Op) (out Outcome, asked bool) {
	if w.Hop {
		w.disconnect()
		w.target = w.rand.IntN(len(w.Targets))
	}
	target := w.Targets[w.target%len(w.Targets)]
	if w.conn == nil {
		conn, err := Dial(target, w.text, w.Timeout)
		if err != nil {
			return out, false
		}
		w.conn, w.session = conn, int(w.sessions.Add(1))
	}
	// The end of the recording does not wait for pending responses.
	conn := w.conn
	stop := context.AfterFunc(ctx, func() { conn.giveUp(w.Timeout / 2) })
	call := w.Now()
	out = conn.Do(op, w.Size)
	end := w.Now()
	stop()
	if out.Status == Unknown {
		end = Forever
	}
	w.events = append(w.events, Event{
		Client: w.client, Session: w.session, Node: target.Name, Op: op, Out: out, Call: call, Return: end,
	})
	return out, true
}

func (w *worker) disconnect() {
	if w.conn != nil {
		w.conn.Close()
		w.conn = nil
	}
}

// ReadAll reads keys from target, in pipelined batches.
func ReadAll(target Target, keys []string) (map[string]Outcome, error) {
	read := make(map[string]Outcome, len(keys))
	err := batches(target, keys, Get, func(key string, out Outcome) { read[key] = out })
	if err != nil {
		return nil, err
	}
	return read, nil
}

// DeleteAll deletes keys at target, in pipelined batches. Missing keys are not an error.
func DeleteAll(target Target, keys []string) error {
	return batches(target, keys, Delete, func(string, Outcome) {})
}

// batches executes a command for each of keys at target, and calls f with the responses.
func batches(target Target, keys []string, kind Kind, f func(key string, out Outcome)) error {
	const batch = 100
	c, err := Dial(target, false, cmp.Or(target.BatchTimeout, 10*time.Second))
	if err != nil {
		return err
	}
	defer c.Close()
	for some := range slices.Chunk(keys, batch) {
		_ = c.conn.SetDeadline(time.Now().Add(c.timeout))
		c.out = c.out[:0]
		for _, key := range some {
			c.out = appendMeta(c.out, Op{Kind: kind, Key: key}, 0)
		}
		if _, err := c.conn.Write(c.out); err != nil {
			return err
		}
		for _, key := range some {
			line, err := c.line()
			if err != nil {
				return err
			}
			out, ok, err := c.metaAnswer(Op{Kind: kind, Key: key}, line)
			if err != nil || !ok {
				return fmt.Errorf("%v %s at %s: %s, %v", kind, key, target.Name, line, err)
			}
			f(key, out)
		}
	}
	return nil
}

// Read reads a key from target, and retries after errors until ctx ends. It records nothing.
func Read(ctx context.Context, target Target, key string) (Outcome, error) {
	last := Outcome{Value: "never connected"}
	for ctx.Err() == nil {
		c, err := Dial(target, false, time.Second)
		if err == nil {
			last = c.Do(Op{Kind: Get, Key: key}, 0)
			c.Close()
			if last.Status != Unknown {
				return last, nil
			}
		} else {
			last.Value = err.Error()
		}
		sleep.For(ctx, afterUnknown)
	}
	return last, errors.New(target.Name + " does not respond to a get of " + key + ": " + last.Value)
}
