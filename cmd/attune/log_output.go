package main

import (
	"io"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// linePatience is how long the reader of the log may be behind before lines are no longer waited for.
	linePatience = 100 * time.Millisecond
	// syncPatience is how long after the reader has last taken a line the rest is waited for, before an exit or an exec.
	syncPatience = 2 * time.Second
	// maxLogBacklog limits the lines that wait for the reader, in bytes. Further ones are dropped.
	maxLogBacklog = 1 << 20
)

// logOutput writes a log whose reader may stall or end. It waits for a reader that keeps up, so that a crash loses no line.
type logOutput struct {
	to      io.Writer
	report  func(lines uint64) // is called when the reader has caught up, if lines were dropped
	dropped atomic.Uint64      // all lines that were not written

	mu       sync.Mutex
	backlog  []string
	bytes    int           // of the backlog, and of the line that is being written
	caughtUp chan struct{} // is closed when bytes falls to 0; nil while it is 0
	behind   time.Time     // since when bytes is above 0
	advanced time.Time     // when the reader has last taken a line, or else behind
	reported uint64        // the part of dropped that report has received
}

// Write queues or drops one line. It never fails.
func (o *logOutput) Write(line []byte) (int, error) {
	o.mu.Lock()
	if o.bytes < maxLogBacklog {
		o.backlog = append(o.backlog, string(line))
		o.bytes += len(line)
	} else {
		o.dropped.Add(1)
	}
	if o.caughtUp == nil {
		o.caughtUp = make(chan struct{})
		o.behind = time.Now()
		o.advanced = o.behind
		go o.drain() // a write to a pipe cannot be interrupted, so the process may exit without it
	}
	caughtUp, deadline := o.caughtUp, o.behind.Add(linePatience)
	o.mu.Unlock()
	awaitReader(caughtUp, deadline)
	return len(line), nil
}

// Sync waits for the backlog, within syncPatience. It never fails.
func (o *logOutput) Sync() error {
	o.mu.Lock()
	caughtUp, deadline := o.caughtUp, o.advanced.Add(syncPatience)
	o.mu.Unlock()
	awaitReader(caughtUp, deadline)
	return nil
}

// awaitReader returns when caughtUp is nil or closed, or at the deadline.
func awaitReader(caughtUp <-chan struct{}, deadline time.Time) {
	if caughtUp == nil {
		return
	}
	select {
	case <-caughtUp:
	case <-time.After(time.Until(deadline)):
	}
}

// drain writes the backlog. Each line is one write, as processes may share a pipe.
func (o *logOutput) drain() {
	var err error
	o.mu.Lock()
	for len(o.backlog) > 0 {
		line := o.backlog[0]
		o.backlog = o.backlog[1:]
		o.mu.Unlock()
		_, err = io.WriteString(o.to, line)
		if err != nil {
			o.dropped.Add(1)
		}
		o.mu.Lock()
		o.bytes -= len(line)
		o.advanced = time.Now()
	}
	close(o.caughtUp)
	o.caughtUp, o.backlog = nil, nil
	var unreported uint64
	if err == nil { // else the report would be dropped as well
		unreported = o.dropped.Load() - o.reported
		o.reported += unreported
	}
	o.mu.Unlock()
	if unreported > 0 {
		o.report(unreported)
	}
}
