package gossip

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
)

// Bulk writes wait, in the order of their arrival, while the core's window is full. In any other order some would
// stop waiting near their deadline, and exceed the window. One goroutine executes them all: with shards, each pipeline
// is a write for each shard, and a stack for each of these would take more memory than their values.

const (
	// lightValue is the size, in bytes, up to which a single write does not count as a bulk write. Such writes are too
	// slow to outrun replication, and must not wait for the bulk writes of other clients.
	lightValue = 2 << 10
	// longestWait is how long a write without a deadline waits for the window.
	longestWait = time.Minute
)

// bulkQueue holds the bulk writes that wait.
type bulkQueue struct {
	windowFull func() <-chan struct{} // [core.Core.WindowFull], unless a test replaces it
	active     atomic.Bool            // runBulk is running; written under mu
	sooner     chan struct{}          // capacity 1: the first write must give up sooner

	mu      sync.Mutex
	waiting []bulkWrite // oldest first, and in the order of giveUp
}

type bulkWrite struct {
	call   *attune.Call
	giveUp time.Time // when it is executed, even if the window is full
}

// mustQueue reports whether ops must wait in the queue of bulk writes.
func (e *Engine) mustQueue(ops []attune.Op) bool {
	light := len(ops) == 1 && len(ops[0].Value) <= lightValue
	if light || e.alone() {
		return false
	}
	return e.bulk.active.Load() || e.bulk.windowFull() != nil
}

// queueBulk executes c when all older bulk writes were executed and the window is not full, or else after four fifths
// of c's remaining time.
func (e *Engine) queueBulk(c *attune.Call) {
	now, wait := time.Now(), longestWait
	if !c.Deadline.IsZero() {
		wait = c.Deadline.Sub(now) * 4 / 5
	}
	if first := e.bulk.add(bulkWrite{c, now.Add(wait)}); first {
		e.running.Go(e.runBulk)
	}
}

// add appends w, and reports whether the caller must start runBulk.
func (q *bulkQueue) add(w bulkWrite) (first bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	// The writes before w must not make it miss its deadline.
	for i := len(q.waiting) - 1; i >= 0 && q.waiting[i].giveUp.After(w.giveUp); i-- {
		q.waiting[i].giveUp = w.giveUp
		if i == 0 && len(q.sooner) == 0 {
			q.sooner <- struct{}{}
		}
	}
	q.waiting = append(q.waiting, w)
	return !q.active.Swap(true)
}

// first returns the oldest write. If there is none, runBulk must return.
func (q *bulkQueue) first() (w bulkWrite, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		q.active.Store(false)
		return w, false
	}
	return q.waiting[0], true
}

func (q *bulkQueue) removeFirst() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting[0] = bulkWrite{}
	q.waiting = q.waiting[1:]
}

// runBulk executes bulk writes until none waits.
func (e *Engine) runBulk() {
	for {
		w, ok := e.bulk.first()
		if !ok {
			return
		}
		if e.awaitWindow(w.giveUp) {
			e.bulk.removeFirst()
			e.startBulk(w.call)
		}
	}
}

// awaitWindow waits until the window is not full, giveUp has come, or the engine is closed. It returns false if giveUp
// may have changed.
func (e *Engine) awaitWindow(giveUp time.Time) bool {
	opened := e.bulk.windowFull()
	if opened == nil {
		return true
	}
	select {
	case <-e.bulk.sooner:
		return false
	case <-opened:
	case <-time.After(time.Until(giveUp)):
	case <-e.ctx.Done():
	}
	return true
}

// startBulk begins a write that has waited. Unless it has to wait for something else, its bytes are in the window
// afterwards.
func (e *Engine) startBulk(c *attune.Call) {
	if c.Trace != nil {
		c.Trace.Ended("store room", "waited for peers to acknowledge earlier writes")
	}
	if e.ctx.Err() != nil { // no peer would get the changes
		failAll(c, core.ErrClosed)
		c.Done()
	} else if e.start(c) {
		c.Done()
	}
}
