package ordered

import (
	"runtime"
	"sync"
	"time"

	"github.com/attunekv/attune/consistency/ordered/group"
	"github.com/attunekv/attune/consistency/ordered/relay"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/sleep"
)

// A frame of at most smallFrame bytes, such as a heartbeat or a vote, does not wait behind values.
const smallFrame = 1 << 10

// smallReserve is how many bytes of small frames may wait for a turn of a group although the inbox is full.
const smallReserve = 1 << 20

// loop runs a core in turns on one goroutine, and queues the core's input from all other goroutines.
type loop struct {
	wake chan struct{} // capacity 1
	stop chan struct{}
	// inbox counts the frames of all groups until their turn has ended. While it is full, the connections that deliver
	// frames are blocked.
	inbox *budget.Account

	mu       sync.Mutex // guards the rest
	in       input
	bytes    int        // what this loop has charged to inbox
	hasSpace *sync.Cond // signaled when more frames may be queued
	awake    bool       // the goroutine was woken, and has not read the input yet
	stopped  bool       // no more input is accepted
}

// input holds the tasks, frames and requests that have arrived since the last turn.
type input struct {
	tasks    []func(*group.Core)
	frames   []relay.Frame
	requests []group.Request
	bytes    int // total size of frames
	small    int // the part of bytes that is in small frames
}

func newLoop(inbox *budget.Account) *loop {
	l := &loop{wake: make(chan struct{}, 1), stop: make(chan struct{}), inbox: inbox}
	l.hasSpace = sync.NewCond(&l.mu)
	return l
}

// submit queues a request, unless the loop has stopped.
func (l *loop) submit(r group.Request) bool {
	l.mu.Lock()
	if l.stopped {
		l.mu.Unlock()
		return false
	}
	l.in.requests = append(l.in.requests, r)
	l.wakeAndUnlock()
	return true
}

// post queues fn to be called in the next turn, unless the loop has stopped.
func (l *loop) post(fn func(*group.Core)) {
	l.mu.Lock()
	if l.stopped {
		l.mu.Unlock()
		return
	}
	l.in.tasks = append(l.in.tasks, fn)
	l.wakeAndUnlock()
}

// frame queues a frame from a peer.
func (l *loop) frame(f relay.Frame) {
	l.mu.Lock()
	for !l.hasRoom(len(f.Body)) && !l.stopped {
		l.hasSpace.Wait()
	}
	if l.stopped {
		l.mu.Unlock()
		return
	}
	l.inbox.Add(int64(len(f.Body)))
	l.bytes += len(f.Body)
	l.in.bytes += len(f.Body)
	if len(f.Body) <= smallFrame {
		l.in.small += len(f.Body)
	}
	l.in.frames = append(l.in.frames, f)
	l.wakeAndUnlock()
}

// hasRoom reports whether a frame of that size may be queued. One frame always may, so a group that is stuck does not
// stop the others. The caller holds mu.
func (l *loop) hasRoom(size int) bool {
	if size <= smallFrame && l.in.small < smallReserve {
		return true
	}
	return l.bytes <= smallFrame || l.inbox.Room(int64(l.bytes), l.inbox.Limit()) >= 0
}

// release returns the memory of processed frames to the budget.
func (l *loop) release(bytes int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inbox.Add(-int64(bytes))
	l.bytes -= bytes
	l.hasSpace.Broadcast()
}

func (l *loop) wakeAndUnlock() {
	tell := !l.awake
	l.awake = true
	l.mu.Unlock()
	if tell {
		l.signal()
	}
}

func (l *loop) signal() {
	sleep.Wake(l.wake)
}

// take swaps in, which must be empty, with the queued input.
func (l *loop) take(in *input) {
	l.mu.Lock()
	defer l.mu.Unlock()
	*in, l.in = l.in, *in
	l.awake = false
}

// takeRequests removes and returns the queued requests.
func (l *loop) takeRequests() []group.Request {
	l.mu.Lock()
	defer l.mu.Unlock()
	requests := l.in.requests
	l.in.requests = nil
	return requests
}

// refuseInput makes the loop accept no more input. It drops the queued frames and tasks, and returns the requests.
func (l *loop) refuseInput() []group.Request {
	l.mu.Lock()
	in := l.in
	l.in, l.stopped = input{}, true
	l.mu.Unlock()
	l.release(in.bytes)
	return in.requests
}

// close makes run return.
func (l *loop) close() {
	close(l.stop)
	l.signal()
}

// run drives c with a clock that begins at start, and passes the result of each turn to ready. When run returns, all
// pending requests have failed.
func (l *loop) run(c *group.Core, start time.Time, ready func(*group.Ready)) {
	timer, alarm := time.AfterFunc(group.TickEvery, l.signal), time.Duration(0)
	defer timer.Stop()
	var in input
	var rd group.Ready
	for {
		<-l.wake
		select {
		case <-l.stop:
			requests := l.refuseInput()
			c.Close()
			for _, r := range requests {
				c.Submit(r)
			}
			return
		default:
		}
		// Yield so that runnable goroutines can add requests to this turn.
		runtime.Gosched()
		l.take(&in)
		now := time.Since(start)
		c.Tick(now)
		for _, task := range in.tasks {
			task(c)
		}
		for _, f := range in.frames {
			c.Step(f)
		}
		for _, r := range in.requests {
			c.Submit(r)
		}
		rd = c.Ready()
		clear(in.tasks)
		clear(in.frames)
		clear(in.requests)
		l.release(in.bytes)
		in = input{tasks: in.tasks[:0], frames: in.frames[:0], requests: in.requests[:0]}
		ready(&rd)
		// A timer that fires early costs one idle turn; resetting it would cost time in every turn.
		if alarm <= now || now+rd.Wait < alarm {
			alarm = now + rd.Wait
			timer.Reset(rd.Wait)
		}
	}
}
