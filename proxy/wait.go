package proxy

import (
	"bytes"
	"errors"
	"os"
	"time"

	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/retry"
	"github.com/attunekv/attune/proxy/upstream"
)

// checkEvery is how often a session that waits for a controller considers giving it up.
const checkEvery = pauses.CheckEvery

// tooManyConnections is memcached's refusal of a connection.
const tooManyConnections = "ERROR Too many open connections\r\n"

var errTooManyConnections = upstream.Unexpected([]byte(tooManyConnections))

// isRefusal reports whether a controller has answered a new link with errTooManyConnections.
func isRefusal(input []byte) bool { return bytes.HasPrefix(input, []byte(tooManyConnections)) }

// part is a packet of a response, or a line with its data block.
type part struct {
	bytes  []byte // valid until the link is read again
	unread int    // so many further bytes belong to it, as it was too large to buffer
	more   bool   // further parts follow
}

// next returns the next part of a response.
func (l *link) next(relay protocol.Relay) (part, error) {
	for {
		input := l.in.bytes()
		size, more, err := relay.Frame(input)
		switch {
		case isRefusal(input):
			return part{}, errTooManyConnections
		case err != nil:
			return part{}, err
		case size > 0 && size <= len(input):
			return part{bytes: l.in.take(size), more: more}, nil
		case size > 0 && !l.in.reserve(size):
			return part{bytes: l.in.take(len(input)), unread: size - len(input), more: more}, nil
		case size == 0 && len(input) >= ownBuffer && !l.in.reserve(2*len(input)): // a long statistic
			return part{}, protocol.ErrResponse
		case size > 0:
			l.conn.Expect(size - len(input))
		}
		if err := l.in.fill(l); err != nil {
			return part{}, err
		}
	}
}

// Read reads the link for as long as the attempt waits.
func (l *link) Read(b []byte) (int, error) {
	now := time.Now()
	watch := pauses.StartStopwatch(now)
	for {
		if left := l.deadline.Sub(now); left < checkEvery/2 || left > watch.Interval() { // it is too costly to set for each read
			l.deadline = now.Add(watch.Interval())
			l.conn.SetReadDeadline(l.deadline)
		}
		n, err := l.conn.Read(b)
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		now = time.Now()
		waited := watch.Waited(now)
		err = l.stopsWaiting(waited, now)
		if err != nil && !l.awaitsProxy(waited) {
			return 0, err
		}
	}
}

// stopsWaiting returns why the attempt ends after its controller has sent nothing for some time, or nil.
func (l *link) stopsWaiting(waited time.Duration, now time.Time) error {
	a := &l.wait.attempt
	switch {
	case l.wait.ctx.Err() != nil:
		return retry.ErrSilent
	case l.wait.isGreeting:
		return a.StopsGreeting(waited, now)
	}
	if l.resetsTrunk(a) && !l.to.Responds() { // that would fail the later writes of other clients before their time
		waited = min(waited, l.to.SinceWriteWithoutReceipt(now))
	}
	err := a.StopsWaiting(waited, now)
	if l.wait.mayBeSlow && errors.Is(err, retry.ErrSlow) {
		return nil
	}
	if err != nil || a.Kind == retry.Reads {
		return err
	}
	return l.leavesStuckLink()
}

// leavesStuckLink moves the port if writes do not reach a controller that still announces. Announcements are small, so they also
// pass on a path that loses large packets. It returns ErrStuck if the writes leave, too.
func (l *link) leavesStuckLink() error {
	if !l.to.Responds() || !l.conn.IsStuck() {
		return nil
	}
	l.to.Leave(retry.ErrStuck.Error())
	if l.wait.attempt.LeavesStuckLink() {
		return retry.ErrStuck
	}
	return nil
}

// readRest reads the bytes of a part that was too large to buffer.
func (l *link) readRest(p part, use func(piece []byte)) error {
	for p.unread > 0 {
		if err := l.in.fill(l); err != nil {
			return err
		}
		piece := l.in.take(min(p.unread, len(l.in.bytes())))
		p.unread -= len(piece)
		use(piece)
	}
	return nil
}

// ask sends a request that changes no item, and returns its response, which must have one part.
func (l *link) ask(request []byte, relay protocol.Relay) (response []byte, err error) {
	if _, err := l.conn.Write(request); err != nil {
		return nil, err
	}
	l.wait.isGreeting = true
	p, err := l.next(relay)
	l.wait.isGreeting = false
	return p.bytes, err
}
