package cluster

import (
	"encoding/binary"
	"io"
	"net"
	"time"
)

// A tunnel carries a connection through a third controller, the relay. The sender opens a connection of
// class Bulk to the relay, and names the receiver in a TUNNEL frame; the relay does the same with the
// receiver, and then copies bytes in both directions. Sender and receiver begin an ordinary connection
// inside, with its own handshake and its own TLS: the relay can neither read nor forge what TLS protects.

// serveTunnel serves a TUNNEL frame whose head has been read, and whose body has n bytes.
func (c *Cluster) serveTunnel(conn *socket, h hello, n int) error {
	if n != 8 || conn.relay != "" || h.cluster == 0 {
		return protocolError("invalid request for a tunnel")
	}
	body, err := readFixed(conn, n)
	if err != nil {
		return unexpectedEOF(err)
	}
	conn.SetReadDeadline(time.Time{})
	to := binary.LittleEndian.Uint64(body)
	if to != c.o.ID {
		return c.relay(conn, h.from, to)
	}
	inner := &socket{Conn: conn, relay: h.name}
	if c.conns.add(inner) {
		defer c.conns.remove(inner)
		c.serve(inner)
	}
	return nil
}

// relay copies between the connection of one peer and a new one to another, until either ends.
func (c *Cluster) relay(conn net.Conn, from, to uint64) error {
	onward, err := c.links.openTunnel(c.life.ctx, to, to)
	if err != nil {
		return err
	}
	if !c.conns.add(onward) {
		return nil
	}
	defer c.conns.remove(onward)
	c.life.wg.Go(func() {
		defer conn.Close()
		_, _ = io.Copy(relayWriter{conn, &c.faults, to, from}, onward) // the sender notices the end
	})
	_, err = io.Copy(relayWriter{onward, &c.faults, from, to}, conn)
	return err
}

// relayWriter applies the relay's injected faults to the bytes that it copies.
type relayWriter struct {
	conn     net.Conn
	faults   *faults
	from, to uint64
}

func (w relayWriter) Write(b []byte) (int, error) {
	for _, id := range [...]uint64{w.from, w.to} {
		if err := w.faults.apply(id); err != nil {
			return 0, err
		}
	}
	return w.conn.Write(b)
}
