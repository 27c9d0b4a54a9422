package oldfleet

import (
	"context"
	"errors"
	"net"
	"os"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/pauses"
)

// The timeouts of a server leave out the time in which this process was stalled. Otherwise one pause of a controller would
// make the whole cluster give up a healthy server.

// secondLook is a last wait after a timeout. It finds what has arrived during a stall at the end of that timeout.
const secondLook = 20 * time.Millisecond

// patience is a timeout that runs.
type patience struct {
	watch pauses.Stopwatch
	limit time.Duration
	end   time.Time // of the second look, once that has begun
}

func newPatience(limit time.Duration) *patience {
	return &patience{watch: pauses.StartStopwatch(time.Now()), limit: limit}
}

// nextCheck returns until when to wait before the next call, and whether that is the end of the timeout.
func (p *patience) nextCheck() (at time.Time, isLast bool) {
	now := time.Now()
	if left := p.limit - p.watch.Waited(now); left > 0 {
		return now.Add(min(left, p.watch.Interval())), false
	}
	if p.end.IsZero() {
		p.end = now.Add(secondLook)
	}
	return p.end, true
}

// patientConn is a socket whose deadline is postponed by the stalls of this process. It belongs beneath TLS, which cannot go
// on after a write has timed out. Only Close may be called concurrently.
type patientConn struct {
	net.Conn
	patience *patience // nil without a deadline
}

// SetDeadline implements net.Conn.
func (c *patientConn) SetDeadline(at time.Time) error {
	if at.IsZero() {
		c.patience = nil
		return c.Conn.SetDeadline(at)
	}
	c.patience = newPatience(time.Until(at))
	return nil
}

// Read implements net.Conn.
func (c *patientConn) Read(p []byte) (n int, err error) {
	err = c.persist(func() (err error) {
		n, err = c.Conn.Read(p)
		return err
	})
	return n, err
}

// Write implements net.Conn.
func (c *patientConn) Write(p []byte) (n int, err error) {
	err = c.persist(func() error {
		more, err := c.Conn.Write(p[n:])
		n += more
		return err
	})
	return n, err
}

// persist repeats a transfer that times out, until the deadline.
func (c *patientConn) persist(transfer func() error) error {
	if c.patience == nil {
		return transfer()
	}
	for {
		at, isLast := c.patience.nextCheck()
		if err := c.Conn.SetDeadline(at); err != nil {
			return err
		}
		err := transfer()
		if isLast || !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
	}
}

// dialPatiently calls dial with a timeout. It calls it again if that has run out only because this process was stalled.
func dialPatiently(ctx context.Context, timeout time.Duration, dial func(context.Context) (*conn, error)) (*conn, error) {
	for left := timeout; ; {
		attempt, cancel := context.WithTimeout(ctx, timeout)
		waited := make(chan time.Duration)
		go func() { waited <- timeUntilEnd(attempt) }()
		c, err := dial(attempt)
		deadline, _ := attempt.Deadline()
		timedOut := !time.Now().Before(deadline)
		cancel()
		left -= <-waited
		if err == nil || !timedOut || left <= secondLook {
			return c, err
		}
	}
}

// timeUntilEnd returns, when ctx has ended, for how long this process has run until then.
func timeUntilEnd(ctx context.Context) time.Duration {
	watch := pauses.StartStopwatch(time.Now())
	for sleep.For(ctx, watch.Interval()) {
		watch.Waited(time.Now())
	}
	return watch.Waited(time.Now())
}
