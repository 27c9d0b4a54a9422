package server

import (
	"sync"
	"sync/atomic"
)

// mail is the work that other goroutines have queued for a loop.
type mail struct {
	arrivals []*loopConn // connections to attach
	answers  []*loopConn // connections whose engine has responded
	events   []*loopConn // streams and pumps that have reported an event
}

// emptied returns a mail without work, in the memory of m.
func (m mail) emptied() mail {
	clear(m.arrivals)
	clear(m.answers)
	clear(m.events)
	return mail{m.arrivals[:0], m.answers[:0], m.events[:0]}
}

// mailbox is how other goroutines reach a loop. Waking it takes no system call.
type mailbox struct {
	bell chan struct{} // capacity 1; a loop without epoll sleeps on it
	// needsNewTurn is set if wake was called after the last turn had begun. That turn has read the clock too early for the caller.
	needsNewTurn atomic.Bool

	mu       sync.Mutex // guards the rest
	mail     mail
	woken    bool // a turn is wanted, and the loop will not sleep before it has taken the mail
	asleep   bool // the loop's goroutine waits, and has not been interrupted
	hasGuest bool // another goroutine takes a turn: see offerTurn
	closed   bool // the loop has ended, and takes no mail; it is set during a turn
}

// post passes a connection to the loop. It returns false if the loop has ended.
func (l *loop) post(lc *loopConn) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return false
	}
	l.mail.arrivals = append(l.mail.arrivals, lc)
	l.wakeLocked()
	return true
}

// answered is [session.Conn.Answered]: it queues lc for its loop. The engine may call it
// before its own call has returned to the loop, and after the loop has closed the connection.
func (lc *loopConn) answered() {
	l := lc.loop.Load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.mail.answers = append(l.mail.answers, lc)
		l.wakeLocked()
	}
}

// interrupt has the loop close lc. Any goroutine may call it.
func (lc *loopConn) interrupt() {
	lc.interrupted.Store(true)
	lc.answered()
}

// report queues an event of lc, and wakes the loop.
func (l *loop) report(lc *loopConn) {
	l.queueEvent(lc)
	l.wakeForEvents()
}

// queueEvent queues an event of lc. The caller must then call wakeForEvents or offerTurn.
func (l *loop) queueEvent(lc *loopConn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.closed {
		l.mail.events = append(l.mail.events, lc)
	}
}

// wakeForEvents makes the loop take a turn if events are queued.
func (l *loop) wakeForEvents() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mail.events) > 0 {
		l.wakeLocked()
	}
}

// wake makes the loop begin a turn, unless it has ended.
func (l *loop) wake() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.needsNewTurn.Store(true)
	l.wakeLocked()
}

func (l *loop) wakeLocked() {
	l.woken = true
	if !l.asleep || l.hasGuest {
		return
	}
	l.asleep = false
	if l.bell != nil {
		l.bell <- struct{}{}
	} else {
		l.interruptWait()
	}
}

// fallAsleep reports whether the loop's goroutine may wait. If so, the next wakeLocked ends that wait.
func (l *loop) fallAsleep() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.asleep = !l.woken
	return l.asleep
}

// takeMail returns the mail, and collects further mail in empty.
func (l *loop) takeMail(empty mail) (m mail) {
	l.mu.Lock()
	defer l.mu.Unlock()
	m, l.mail = l.mail, empty
	l.woken = l.needsNewTurn.Load()
	return m
}

// admitGuest gives the caller the token if events are queued, and no turn is in progress. The caller must then call dismissGuest.
func (l *loop) admitGuest() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mail.events) == 0 || l.closed {
		return false
	}
	select {
	case l.token <- struct{}{}:
		l.hasGuest = true
		return true
	default:
		return false
	}
}

// dismissGuest takes the token back, and leaves the mail that has come meanwhile to the loop's goroutine.
func (l *loop) dismissGuest() {
	l.mu.Lock()
	defer l.mu.Unlock()
	<-l.token
	l.hasGuest = false
	if l.woken {
		l.wakeLocked()
	}
}

// closeMailbox ends the loop, unless a connection is about to be attached.
func (l *loop) closeMailbox() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mail.arrivals) == 0 {
		l.closed = true
		l.wakeLocked()
	}
}

// ApplyIdleTimeout is called when idle-timeout has changed, so that it applies to connections that wait for their clients.
func (srv *Server) ApplyIdleTimeout() { srv.wakeLoops() }

func (srv *Server) wakeLoops() {
	for _, l := range srv.loops {
		l.wake()
	}
}
