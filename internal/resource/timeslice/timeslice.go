// Package timeslice keeps background work from holding up clients.
//
// Go polls the network when a thread has nothing to run. While all threads are busy, only the runtime's monitor does:
// every 10 ms, or after the next timer if it is asleep (see package rawio). So beside a pass over all items, each
// message that a command waits for could take 10 to 100 ms. A round trip does not interrupt such a pass if the response
// is there before it is read.
//
// [runtime.Gosched] does not help, as the goroutine stays runnable. The shortest sleep lasts a millisecond, which would
// slow the work down on an idle machine. So [Yield] waits for a descriptor that it has made ready.
package timeslice

import (
	"sync/atomic"
	"time"
)

// Length is how long a goroutine works before it lets the runtime poll the network.
const Length = 500 * time.Microsecond

// slicer is the state of the time slices of a process.
type slicer struct {
	awaitPoll func()        // returns when the runtime has polled the network
	turn      chan struct{} // capacity 1: held during awaitPoll. Unlike a mutex, it serves its waiters in order.
	epoch     time.Time
	sliceEnd  atomic.Int64 // in nanoseconds since epoch
}

var enabled atomic.Pointer[slicer]

// Enable turns Yield and Poll on for the life of the process. It is off by default, because a simulation that waited for a real
// descriptor would not repeat. Errors: the system's, if it has no descriptor left.
func Enable() error {
	awaitPoll, err := openPoll()
	if err != nil {
		return err
	}
	enabled.Store(&slicer{awaitPoll: awaitPoll, turn: make(chan struct{}, 1), epoch: time.Now()})
	return nil
}

// Yield lets the goroutines run whose sockets are ready, if it has not done so within the last Length. Otherwise it
// only reads the clock. The caller should hold no lock that commands need.
func Yield() {
	s := enabled.Load()
	if s != nil && int64(time.Since(s.epoch)) >= s.sliceEnd.Load() {
		Poll()
	}
}

// Poll is like [Yield], however short the time since the last call.
func Poll() {
	s := enabled.Load()
	if s == nil {
		return
	}
	s.turn <- struct{}{}
	s.awaitPoll()
	s.sliceEnd.Store(int64(time.Since(s.epoch) + Length))
	<-s.turn
}
