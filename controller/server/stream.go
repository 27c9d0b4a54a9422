package server

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/controller/session"
	"github.com/attunekv/attune/internal/transport/mux"
)

// trunk passes the streams of a proxy to the loops.
type trunk struct {
	srv    *Server
	home   *loop // the loop on which its streams begin
	port   config.Port
	secure bool // it has TLS

	admitting sync.Mutex // guards limit
	limit     connLimit
}

// streamConn is a stream of a trunk.
type streamConn struct {
	*mux.Stream
	trunk *trunk

	host       string // see connHost
	uncount    func() // frees its place among the connections
	isReporter bool   // it has called uncount, and counts among the reporters
}

var _ session.Stream = (*streamConn)(nil)

// TakeOver implements [session.Stream].
func (c *streamConn) TakeOver(serve func(net.Conn)) {
	defer context.AfterFunc(c.trunk.srv.stopping, func() { c.SetReadDeadline(time.Now().Add(lastRead)) })()
	serve(c)
}

// CountAsReporter implements [session.Stream].
func (c *streamConn) CountAsReporter() bool {
	srv := c.trunk.srv
	limits := srv.env.InUse()
	if !c.isReporter && srv.counts.reporters.take(c.host, limits.MaxConns, limits.MaxConnsPerAddress) {
		c.isReporter = true
		c.uncount()
	}
	return c.isReporter
}

// onClose frees the place that the stream has.
func (c *streamConn) onClose() {
	if c.isReporter {
		c.trunk.srv.counts.reporters.free(c.host)
	} else {
		c.uncount()
	}
}

// streamWire is the wire of a stream. What it has written may wait until its trunk is flushed.
type streamWire struct {
	bufferedWire
	stream *mux.Stream
}

var _ wire = (*streamWire)(nil)

func newStreamWire(c *streamConn, lc *loopConn) *streamWire {
	report := func(inDelivery bool) {
		if l := lc.loop.Load(); inDelivery && l == c.trunk.home {
			l.queueEvent(lc) // Delivered follows
		} else {
			l.report(lc)
		}
	}
	return &streamWire{bufferedWire{c.Stream, report}, c.Stream}
}

// write does not leave a full lane to the end of the turn. Otherwise the streams would get in line, and each frame would take a turn and a
// system call.
func (w *streamWire) write(segments [][]byte) (rest [][]byte, n int, err error) {
	rest, n, err = w.bufferedWire.write(segments)
	if n > 0 && len(rest) > 0 {
		w.stream.Trunk().Flush()
	}
	return rest, n, err
}

func (*streamWire) isReset() bool { return false }

func (w *streamWire) close(_ ending, onClose func()) {
	w.stream.Close()
	onClose()
}

func (w *streamWire) release() (net.Conn, error) { return w.stream, nil }
