package server

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"time"
)

// lookaheadConn is a connection on a goroutine. Package net cannot tell how much input is queued, except by reading it.
type lookaheadConn struct {
	net.Conn
	ahead []byte // input that queued has read, and Read has not returned yet
}

var _ socket = (*lookaheadConn)(nil)

func (c *lookaheadConn) Read(b []byte) (int, error) {
	if len(c.ahead) == 0 {
		c.ahead = nil
		return c.Conn.Read(b)
	}
	n := copy(b, c.ahead)
	c.ahead = c.ahead[n:]
	return n, nil
}

func (c *lookaheadConn) queued() (int, bool) {
	c.SetReadDeadline(time.Now().Add(lastRead))
	defer c.SetReadDeadline(time.Time{})
	ahead := bytes.NewBuffer(c.ahead)
	_, err := io.CopyN(ahead, c.Conn, int64(InputSize-len(c.ahead)))
	c.ahead = ahead.Bytes()
	return len(c.ahead), errors.Is(err, os.ErrDeadlineExceeded)
}
