package upstream

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/sockets"
)

// A login or a command goes only to a controller that has identified itself, if it must: see identify.go. So it takes a stream of a
// trunk, which openTrunk has checked, or else a connection from dial.

const (
	// idleAfter is the time without use after which a connection of its own is tested before it gets a round.
	idleAfter = 100 * time.Millisecond
	// stuckAfter is the number of retransmissions after which a connection counts as stuck. They take at least 0.6 s.
	stuckAfter = 2
)

// ErrNoTrunk is returned by [Controller.OpenStream] if a new link needs a connection of its own.
var ErrNoTrunk = errors.New("the controller has no trunk for new links")

// Conn is a way to a controller: a stream of its trunk, or else a connection of its own.
type Conn struct {
	net.Conn   // with TLS, if the controller has that
	to         *Controller
	generation uint64      // to.connections when it was opened
	socket     net.Conn    // beneath all wrappers
	stream     *mux.Stream // the same as socket, or nil
}

// OpenStream opens a stream of the trunk, without a login. That takes no round trip.
func (c *Controller) OpenStream() (Conn, error) {
	trunk := c.trunkForLinks()
	if trunk == nil {
		return Conn{}, ErrNoTrunk
	}
	generation := c.connections.Load()
	stream, err := trunk.Open()
	if err != nil {
		return Conn{}, err
	}
	return Conn{Conn: stream, to: c, generation: generation, socket: stream, stream: stream}, nil
}

// Open opens a stream if it can, and else a connection, and logs in.
func (c *Controller) Open(ctx context.Context, as Login) (Conn, error) {
	conn, err := c.OpenStream()
	if errors.Is(err, ErrNoTrunk) {
		return c.Dial(ctx, as)
	}
	if err == nil {
		conn.Conn, err = c.LogIn(ctx, conn.stream, as)
	}
	return conn, err
}

// Dial opens a connection that shares nothing with others, and logs in. It sends nothing after it is closed.
func (c *Controller) Dial(ctx context.Context, as Login) (Conn, error) {
	return c.dial(ctx, c.dialer.dialForCommands, as)
}

// dial opens a new connection to c, and logs in. open opens its socket. If c must identify itself, the result is the first stream of
// a new trunk, as only a trunk announces the cluster.
func (c *Controller) dial(ctx context.Context, open network.DialFunc, as Login) (conn Conn, err error) {
	conn = Conn{to: c, generation: c.connections.Load()}
	if c.mustIdentify() {
		conn.stream, err = c.openTrunk(ctx, open)
		conn.Conn, conn.socket = conn.stream, conn.stream
	} else {
		conn.Conn, err = c.dialAnonymously(ctx, open, func(opened net.Conn) net.Conn {
			conn.socket = opened
			return rawio.Conn(opened)
		})
	}
	if err != nil {
		return Conn{}, err
	}
	conn.Conn, err = c.LogIn(ctx, conn.Conn, as)
	return conn, err
}

// trunkForLinks returns the trunk for a new link, or nil if that needs a connection of its own. A trunk outlasts the certificates
// with which it was opened. So while probes fail, each new link must show that it would be admitted.
func (c *Controller) trunkForLinks() *mux.Trunk {
	if c.lastProbe().refusal != nil {
		return nil
	}
	return c.trunk.Load()
}

// IsStream reports whether c is a stream of a trunk.
func (c *Conn) IsStream() bool { return c.stream != nil }

// IsFit reports whether c leads to the present process of its controller, is open, and has no input. usedAt is when it last had a response.
func (c *Conn) IsFit(usedAt time.Time) bool {
	if c.generation != c.to.connections.Load() {
		return false
	}
	if c.stream == nil && time.Since(usedAt) < idleAfter {
		return true
	}
	input, ended := sockets.Peek(c.socket)
	return !input && !ended
}

// IsStuck reports whether TCP sends the same packets again and again on the connection that the last requests have taken.
func (c *Conn) IsStuck() bool {
	socket := c.socket
	if c.stream != nil {
		socket = c.stream.Socket()
	}
	return sockets.Retransmissions(socket) >= stuckAfter
}

// IsBehind reports whether the proxy has yet to read input that may be for c.
func (c *Conn) IsBehind() bool { return sockets.IsBehind(c.socket) }

// WriteAll writes segments together. If that fails, so does the next read.
func (c *Conn) WriteAll(segments [][]byte) {
	if c.stream != nil {
		_, _ = c.stream.WriteAll(segments)
	} else {
		_, _ = rawio.WriteAll(c.Conn, segments)
	}
}

// Expect says that the caller has memory for so many further bytes, and reads them at once: see [mux.Stream.Expect].
func (c *Conn) Expect(bytes int) {
	if c.stream != nil {
		c.stream.Expect(bytes)
	}
}

// Abort ends c at once, without a farewell of TLS. Any goroutine may call it.
func (c *Conn) Abort() { c.socket.Close() }

// AbortWithStanding aborts c when the standing connection ends, unless stop is called before. c must be from [Controller.OpenStream].
func (c *Conn) AbortWithStanding() (stop func() bool) {
	return context.AfterFunc(*c.to.following.Load(), c.Abort)
}
