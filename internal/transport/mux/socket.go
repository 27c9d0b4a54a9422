package mux

import (
	"bytes"
	"net"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// Conn is a connection for a lane.
type Conn struct {
	net.Conn // the Socket, or TLS over it
	Socket   *Socket
}

// Socket lies beneath a lane. TLS reads and writes each record of 16 KiB by itself, so a Socket joins these calls.
type Socket struct {
	net.Conn
	plain     net.Conn
	ahead     *reader     // nil unless it is beneath the TLS of a lane
	isReading atomic.Bool // its reader waits for the network, and so has passed on all earlier input

	// TLS may also write while it reads, so mu guards the rest, and is held for writes.
	mu      sync.Mutex
	pending *bytes.Buffer // unless it is nil, it takes the writes
}

// NewSocket prepares a connection of the network for a lane.
func NewSocket(plain net.Conn) *Socket {
	setOptions(plain)
	return &Socket{Conn: rawio.Conn(plain), plain: plain}
}

// Read implements [net.Conn].
func (s *Socket) Read(b []byte) (int, error) {
	s.isReading.Store(true)
	defer s.isReading.Store(false)
	if s.ahead != nil {
		return s.ahead.Read(b)
	}
	return s.Conn.Read(b)
}

// Write implements [net.Conn].
func (s *Socket) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.pending != nil {
		return s.pending.Write(b)
	}
	return s.Conn.Write(b)
}

func (s *Socket) hold() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = buffers.Get().(*bytes.Buffer)
}

// flush ends hold.
func (s *Socket) flush() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, err := s.Conn.Write(s.pending.Bytes())
	recycle(s.pending)
	s.pending = nil
	return err
}

func (c Conn) hasTLS() bool { return c.Conn != net.Conn(c.Socket) }

// reader returns a reader of c that makes few system calls.
func (c Conn) reader() *reader {
	if c.hasTLS() {
		c.Socket.ahead = &reader{from: c.Socket.Conn}
	}
	return &reader{from: c.Conn}
}

// write writes frames with few system calls.
func (c Conn) write(frames []byte) error {
	if !c.hasTLS() {
		_, err := c.Write(frames)
		return err
	}
	c.Socket.hold()
	if _, err := c.Write(frames); err != nil {
		return err
	}
	return c.Socket.flush()
}
