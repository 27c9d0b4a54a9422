package server

import "runtime"

// The sessions of a trunk have goroutines, but read from memcached as those of a loop do, with the reader of one loop. They send
// their gets themselves, and the loop receives the values.

// lendReader makes a session on a goroutine use the loop's reader. That goroutine must call sendGets after each step.
func (l *loop) lendReader(s *session) { s.exec.Reader = l.reader }

// sendGets sends the gets that are queued, if there are any.
func (l *loop) sendGets() {
	if !l.reader.HasUnsent() {
		return
	}
	runtime.Gosched() // the other commands that have arrived share the system call
	l.reader.Send()
	if !l.hasDeadline.Load() { // else the loop notices theirs in time
		l.wake()
	}
}
