package cluster

import (
	"context"
	"fmt"
	"io"
	"net"
	"time"
)

// HandleStream registers the handler for streams of a kind, which is at least [MinKind]. fn
// writes the response. If fn returns nil, the end is marked, else the receiver gets the error.
// ctx ends when the receiver disconnects or the cluster is closed. A receiver that reads nothing
// for a minute is disconnected. w is buffered, and has a method Flush() error.
func (bus *Bus) HandleStream(kind byte, fn func(ctx context.Context, from uint64, request []byte, w io.Writer) error, options ...HandleOption) {
	checkKind(kind)
	bus.streamers[kind].Store(&streamHandler{limitOf(options), fn})
}

// Stream requests a long response from a peer, over its own connection. The reader returns
// io.EOF after the last byte of a complete response. Else it returns io.ErrUnexpectedEOF if the
// connection broke, or nothing arrived for a minute, or a [RemoteError] if the sender failed.
// The caller closes the reader. ctx bounds the whole stream. Errors of Stream itself wrap
// [ErrNotSent].
func (bus *Bus) Stream(ctx context.Context, replica uint64, kind byte, request []byte) (io.ReadCloser, error) {
	c, to := bus.cluster, bus.controller(replica)
	checkKind(kind)
	if len(request) > MaxFrame-1 {
		return nil, fmt.Errorf("%w: %d bytes exceed the limit", ErrNotSent, len(request))
	}
	conn, hop, err := c.links.dial(ctx, to, Bulk)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	if !c.conns.add(conn) { // so that Close ends it
		return nil, fmt.Errorf("%w: too many connections", ErrNotSent)
	}
	s := c.streams.open(ctx, to, conn, conn)
	s.hop = hop
	head := append(bus.address(replica).appendHead(nil, kindStream, 1+len(request)), kind)
	parts := net.Buffers{head, request}
	if _, err := parts.WriteTo(conn); err != nil {
		s.close()
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err) // an incomplete request is not executed
	}
	return s, nil
}

// serveStream serves the single request of a Bulk connection.
func (c *Cluster) serveStream(conn *socket, h hello) error {
	if tcp := tcpOf(conn); tcp != nil {
		setUserTimeout(tcp, stuckAfter)
	}
	conn.SetReadDeadline(time.Now().Add(stuckAfter))
	kind, n, err := readHead(conn)
	if err == nil && kind == kindTunnel {
		return c.serveTunnel(conn, h, n)
	}
	bus, from := c.Bus, h.from
	if err == nil && kind == kindAddressed {
		bus, from, kind, n, err = c.readAddress(conn, h.from, n)
	}
	if err != nil {
		return err
	}
	if kind != kindStream || n < 1 {
		return protocolError("first frame on class bulk is not STREAM")
	}
	var b [1]byte
	if _, err := io.ReadFull(conn, b[:]); err != nil {
		return unexpectedEOF(err)
	}
	n--
	w := &chunkWriter{streams: c.streams, to: c.hop(conn, h), conn: conn}
	bus = bus.forRequest(b[0])
	handler := bus.streamers[b[0]].Load()
	if handler == nil || !bus.begin() {
		c.unknown.Add(1)
		return w.fail(fmt.Errorf("%s has no handler for streams of kind %d", c.o.Name, b[0]))
	}
	defer bus.running.Done()
	if n > handler.limit {
		return protocolError(fmt.Sprintf("stream request has %d bytes, limit is %d", n, handler.limit))
	}
	request, err := readBody(conn, n)
	if err != nil {
		return err
	}
	if c.streams.serving.Add(1) > maxStreams {
		c.streams.serving.Add(-1)
		return w.fail(fmt.Errorf("%s serves too many streams", c.o.Name))
	}
	defer c.streams.serving.Add(-1)
	conn.SetReadDeadline(time.Time{})
	ctx, cancel := context.WithCancel(bus.ctx)
	defer cancel()
	c.life.wg.Go(func() {
		waitClosed(conn)
		cancel()
	})
	if err := handler.fn(ctx, from, request, w); err != nil {
		return w.fail(err)
	}
	return w.end()
}

// hop returns the id of the controller at the other end of an accepted TCP connection: the peer, or its relay.
func (c *Cluster) hop(conn *socket, h hello) uint64 {
	if conn.relay == "" {
		return h.from
	}
	return c.members.IDOf(conn.relay)
}
