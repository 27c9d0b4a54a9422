package mux

import (
	"bytes"
	"errors"
	"net"
	"sync"
	"sync/atomic"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// maxControl limits what TLS may write by itself between two writes of a lane, in bytes. That is a few for each change of keys.
const maxControl = 4 << 10

var errControl = errors.New("the other side causes too many TLS messages")

// Conn is a connection for a lane.
type Conn struct {
	net.Conn // the Socket, or TLS over it
	Socket   *Socket
}

// Socket lies beneath a lane. TLS reads and writes each record of 16 KiB by itself, so a Socket joins these calls.
type Socket struct {
	net.Conn
	plain net.Conn
	ahead *reader // nil unless it is beneath the TLS of a lane

	// phase counts the beginnings and ends of reads. While it is odd, the reader waits for the network, and so has passed on all
	// earlier input.
	phase atomic.Uint64
	// inputSeen is the phase of the last read for which isBehind has seen input.
	inputSeen atomic.Uint64

	// TLS may also write while it reads, so mu guards the rest.
	mu         sync.Mutex
	holds      bool          // writes go to ciphertext, so that they never wait
	isEncoding bool          // the lane is writing frames to TLS
	ciphertext *bytes.Buffer // nil if there is none
}

// NewSocket prepares a connection of the network for a lane.
func NewSocket(plain net.Conn) *Socket {
	setOptions(plain)
	return &Socket{Conn: rawio.Conn(plain), plain: plain}
}

// Read implements [net.Conn].
func (s *Socket) Read(b []byte) (int, error) {
	s.phase.Add(1)
	defer s.phase.Add(1)
	if s.ahead != nil {
		return s.ahead.Read(b)
	}
	return s.Conn.Read(b)
}

// isBehind reports whether s has input that its reader has not passed on. It looks in the order in which input moves.
func (s *Socket) isBehind(hasInput func(net.Conn) bool) bool {
	before := s.phase.Load()
	if hasInput(s.plain) {
		s.inputSeen.Store(before | 1) // the read in progress, or else the next one
		return true
	}
	phase := s.phase.Load()
	isReading := phase%2 == 1
	hasTakenInput := phase == s.inputSeen.Load() // the read has emptied the socket, and has not returned yet
	return !isReading || hasTakenInput
}

// Write implements [net.Conn].
func (s *Socket) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.holds {
		return s.Conn.Write(b)
	}
	if s.ciphertext == nil {
		s.ciphertext = buffers.Get().(*bytes.Buffer)
	}
	if !s.isEncoding && s.ciphertext.Len() > maxControl {
		return 0, errControl
	}
	return s.ciphertext.Write(b)
}

func (s *Socket) beginEncoding() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.isEncoding = true
}

// endEncoding returns all that TLS has written since the last call.
func (s *Socket) endEncoding() (ciphertext *bytes.Buffer) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ciphertext, s.ciphertext, s.isEncoding = s.ciphertext, nil, false
	return ciphertext
}

func (c Conn) hasTLS() bool { return c.Conn != net.Conn(c.Socket) }

// reader returns a reader of c that makes few system calls.
func (c Conn) reader() *reader {
	if c.hasTLS() {
		c.Socket.ahead = &reader{from: c.Socket.Conn}
	}
	return &reader{from: c.Conn}
}

// holdCiphertext leaves all further writes to the socket to the lane, which gets their bytes from encode.
func (c Conn) holdCiphertext() {
	c.Socket.mu.Lock()
	defer c.Socket.mu.Unlock()
	c.Socket.holds = c.hasTLS()
}

// encode turns frames into the bytes for the socket, and does not wait. The caller may use only the result afterwards.
func (c Conn) encode(frames *bytes.Buffer) (*bytes.Buffer, error) {
	if !c.hasTLS() {
		return frames, nil
	}
	defer recycle(frames)
	c.Socket.beginEncoding()
	_, err := c.Write(frames.Bytes())
	return c.Socket.endEncoding(), err
}
