package memcached

import (
	"bytes"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// memcachedStride is the number of bytes after which a request gets a fresh timeout. Large values need more time,
// but a server that sends a few bytes now and then must not hold a call for ever.
const memcachedStride = 1 << 20

// memcachedConn enforces a request's timeout. gomemcache moves the deadline with each value of an answer, and gives
// a dial a timeout of its own; here a request has a single deadline. For the first request of a connection, the
// timeout includes the dial.
type memcachedConn struct {
	net.Conn
	server   *memcachedServer
	closed   func() // called when the connection is closed; may be nil
	timeout  time.Duration
	moved    int  // bytes since the deadline was set
	answered bool // the last thing done was a Read
	served   bool // an earlier request was answered
}

// SetDeadline does nothing: see memcachedConn.
func (c *memcachedConn) SetDeadline(time.Time) error { return nil }

func (c *memcachedConn) restart() {
	c.moved = 0
	_ = c.Conn.SetDeadline(time.Now().Add(c.timeout)) // fails if closed, as the next I/O will
}

func (c *memcachedConn) progress(n int) {
	c.moved += n
	if c.moved >= memcachedStride {
		c.restart()
	}
}

// Write implements net.Conn. The first Write after a Read begins a request.
func (c *memcachedConn) Write(p []byte) (n int, err error) { return c.writeParts(p) }

// writeParts is Write for bytes that are not in one slice. Up to memcachedStride of them share a system call.
func (c *memcachedConn) writeParts(parts ...[]byte) (n int, err error) {
	if c.answered {
		if c.server.names.dialer.Outdated(c.RemoteAddr()) {
			return 0, &diedIdleError{errMoved}
		}
		c.answered, c.served = false, true
		c.restart()
	}
	for len(parts) > 0 && err == nil {
		var m int
		m, parts, err = c.writeStride(parts)
		n += m
		c.progress(m)
	}
	if err != nil && !c.served && !errors.Is(err, os.ErrDeadlineExceeded) {
		// The server may have sent a reason. The connection is broken, so this does not wait.
		if _, readErr := c.Read(make([]byte, len(tooManyConns))); errors.Is(readErr, errTooManyConns) {
			return n, readErr
		}
	}
	return n, c.classify(err)
}

// writeStride writes up to memcachedStride bytes of parts, and returns the rest.
func (c *memcachedConn) writeStride(parts [][]byte) (n int, rest [][]byte, err error) {
	size := 0
	for _, p := range parts {
		size += len(p)
	}
	if len(parts) > 1 && size <= memcachedStride {
		n, err = rawio.WriteAll(c.Conn, slices.Clone(parts))
		return n, nil, err
	}
	n, err = c.Conn.Write(parts[0][:min(len(parts[0]), memcachedStride)])
	parts[0] = parts[0][n:]
	if len(parts[0]) == 0 {
		parts = parts[1:]
	}
	return n, parts, err
}

// Close implements net.Conn.
func (c *memcachedConn) Close() error {
	if c.closed != nil {
		c.closed()
		c.closed = nil
	}
	return c.Conn.Close()
}

// Read implements net.Conn.
func (c *memcachedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if !c.served && !c.answered && bytes.HasPrefix(p[:n], tooManyConns) {
		c.server.slots.backOff()
		return 0, errTooManyConns
	}
	c.answered = true
	c.progress(n)
	return n, c.classify(err)
}

// classify wraps the error of a reused connection in a diedIdleError, unless it is a timeout. A connection that
// timed out is set to close with a reset. Otherwise the kernel may keep retransmitting, for minutes, a request that
// was abandoned and has perhaps been repeated or superseded since.
func (c *memcachedConn) classify(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		if tcp := memcachedSocket(c.Conn); tcp != nil {
			_ = tcp.SetLinger(0) // fails if closed already
		}
		return err
	}
	if err == nil || !c.served {
		return err
	}
	return &diedIdleError{err}
}
