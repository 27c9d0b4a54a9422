package proxy

import (
	"sync"
	"time"
)

// pauseLimit is how long clients are held for others that are within a command. Some give a server up after a second.
const pauseLimit = 300 * time.Millisecond

// reader is a goroutine that takes input from a socket: a session, or one that accepts connections.
type reader struct {
	setDeadline func(time.Time) error
	session     *session // nil if it accepts connections
}

// readers can all be held, each just before it takes further input. An expired deadline asks it to call hold.
type readers struct {
	mu      sync.Mutex
	held    map[*reader]bool // has all readers
	resumed chan struct{}    // nil unless there is a pause; closed at its end
}

func (all *readers) join(r *reader) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.held[r] = false
	if all.resumed != nil {
		r.setDeadline(time.Now())
	}
}

func (all *readers) leave(r *reader) {
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.held, r)
}

// hold removes the deadline of r, and waits for the end of the pause, if there is one.
func (all *readers) hold(r *reader) {
	all.mu.Lock()
	r.setDeadline(time.Time{})
	resumed := all.resumed
	all.held[r] = resumed != nil
	all.mu.Unlock()
	if resumed != nil {
		<-resumed
	}
}

// pause asks all readers to hold. When they do, or pauseLimit has passed, it calls during with the sessions that are held, and
// the number of readers that are not. Meanwhile no reader joins, leaves or begins to hold.
func (all *readers) pause(during func(held []*session, busy int) error) error {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.resumed = make(chan struct{})
	defer all.resumeLocked()
	for r := range all.held {
		r.setDeadline(time.Now())
	}
	held, busy := all.countLocked()
	for end := time.Now().Add(pauseLimit); busy > 0 && time.Now().Before(end); held, busy = all.countLocked() {
		all.mu.Unlock()
		time.Sleep(time.Millisecond)
		all.mu.Lock()
	}
	return during(held, busy)
}

func (all *readers) countLocked() (held []*session, busy int) {
	for r, isHeld := range all.held {
		if !isHeld {
			busy++
		} else if r.session != nil {
			held = append(held, r.session)
		}
	}
	return held, busy
}

func (all *readers) resumeLocked() {
	for r := range all.held {
		all.held[r] = false
	}
	close(all.resumed)
	all.resumed = nil
}
