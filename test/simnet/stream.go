package simnet

import (
	"bytes"
	"io"
	"math/bits"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// window is how many bytes a stream holds that its reader has not taken.
const window = 256 << 10

// stream is one end of a connection. The mutex of the Net guards it.
type stream struct {
	host *Host
	addr netip.AddrPort
	peer *stream

	in     []segment // sent by the peer, in order
	queued int       // bytes in them
	closed bool      // by its process
	broken bool      // by the network
	aborts bool      // Close discards what is in transit
	// stuckSince is when it sent a segment that is too large for its peer, unless it is zero.
	stuckSince time.Time

	readDeadline, writeDeadline time.Time
	readable, writable          chan struct{} // capacity 1: look again
}

// segment is what one call has written.
type segment struct {
	arrives time.Time
	data    []byte // nil: the end of the stream
}

func newStream(h *Host, addr netip.AddrPort) *stream {
	return &stream{host: h, addr: addr, readable: make(chan struct{}, 1), writable: make(chan struct{}, 1)}
}

func (s *stream) endedLocked() bool {
	here, there := s.closed || s.broken, s.peer.closed || s.peer.broken
	return here && there
}

func (s *stream) breakLocked() {
	s.broken = true
	sleep.Wake(s.readable)
	sleep.Wake(s.writable)
}

// waitLocked releases the mutex until there is a signal, or until a time unless that is zero.
func (s *stream) waitLocked(on chan struct{}, until time.Time) {
	s.host.net.mu.Unlock()
	defer s.host.net.mu.Lock()
	if until.IsZero() {
		<-on
		return
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-on:
	case <-timer.C:
	}
}

// failureLocked returns why an operation with a deadline cannot go on, or nil.
func (s *stream) failureLocked(deadline time.Time) error {
	switch {
	case s.closed:
		return net.ErrClosed
	case s.broken:
		return syscall.ECONNRESET
	case !deadline.IsZero() && !time.Now().Before(deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (s *stream) Read(b []byte) (int, error) {
	n := s.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for {
		if err := s.failureLocked(s.readDeadline); err != nil {
			return 0, err
		}
		until := s.readDeadline
		if len(s.in) > 0 && n.passesLocked(s.peer.host, s.host) {
			next := s.in[0].arrives
			if !next.After(time.Now()) {
				return s.takeLocked(b)
			}
			if until.IsZero() || next.Before(until) {
				until = next
			}
		}
		s.waitLocked(s.readable, until)
	}
}

// takeLocked reads from the segments that have arrived, of which there is one at least.
func (s *stream) takeLocked(b []byte) (taken int, err error) {
	if s.in[0].data == nil {
		return 0, io.EOF
	}
	now := time.Now()
	for taken < len(b) && len(s.in) > 0 && s.in[0].data != nil && !s.in[0].arrives.After(now) {
		first := &s.in[0]
		copied := copy(b[taken:], first.data)
		taken += copied
		first.data = first.data[copied:]
		if len(first.data) == 0 {
			first.data = nil // tests measure the heap
			s.in = s.in[1:]
		}
	}
	if len(s.in) == 0 {
		s.in = nil
	}
	s.queued -= taken
	sleep.Wake(s.peer.writable)
	return taken, nil
}

func (s *stream) Write(b []byte) (int, error) {
	n := s.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	for sent := 0; ; {
		if err := s.failureLocked(s.writeDeadline); err != nil {
			return sent, err
		}
		switch {
		case sent == len(b):
			return sent, nil
		case s.peer.closed && n.passesLocked(s.host, s.peer.host) && n.passesLocked(s.peer.host, s.host):
			s.breakLocked()
			if s.peer.queued < window {
				return len(b), nil // as with TCP, this write is lost and the next one fails
			}
		case s.peer.queued >= window:
			s.waitLocked(s.writable, s.writeDeadline)
		default:
			data := bytes.Clone(b[sent:min(len(b), sent+window)])
			if s.peer.host.client {
				n.recordLocked(nil) // statistics name the real process, and its use of the processor
			} else {
				n.recordLocked(data)
			}
			s.sendLocked(data)
			sent += len(data)
		}
	}
}

func (s *stream) sendLocked(data []byte) {
	n, to := s.host.net, s.peer
	arrives := time.Now().Add(n.delayLocked(s.host, to.host))
	for n.losesLocked(s.host, to.host) {
		arrives = arrives.Add(retransmitAfter)
	}
	if limit := to.host.largestPacket; limit > 0 && len(data) > limit && s.stuckSince.IsZero() {
		s.stuckSince = time.Now()
		arrives = arrives.Add(BreakAfter)
	}
	to.in = append(to.in, segment{arrives, data})
	to.queued += len(data)
	if len(to.in) == 1 {
		sleep.Wake(to.readable)
	}
}

func (s *stream) Close() error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	s.closeLocked()
	return nil
}

func (s *stream) closeLocked() {
	if s.closed {
		return
	}
	s.closed = true
	if s.aborts {
		s.peer.in, s.peer.queued = nil, 0
	}
	s.sendLocked(nil)
	sleep.Wake(s.readable)
	sleep.Wake(s.writable)
	sleep.Wake(s.peer.writable)
}

// CloseWrite sends the end of the stream. Reads go on.
func (s *stream) CloseWrite() error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	s.sendLocked(nil)
	return nil
}

// SetLinger with 0 makes Close discard what is in transit, as that of [net.TCPConn] does.
func (s *stream) SetLinger(seconds int) error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	s.aborts = seconds == 0
	return nil
}

func (s *stream) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(s.addr) }
func (s *stream) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(s.peer.addr) }

func (s *stream) SetDeadline(t time.Time) error {
	s.SetReadDeadline(t)
	return s.SetWriteDeadline(t)
}

func (s *stream) SetReadDeadline(t time.Time) error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	s.readDeadline = t
	sleep.Wake(s.readable)
	return nil
}

func (s *stream) SetWriteDeadline(t time.Time) error {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	s.writeDeadline = t
	sleep.Wake(s.writable)
	return nil
}

// Peek reports whether input has arrived, or else whether the stream has ended, as a recv with MSG_PEEK does.
func (s *stream) Peek() (input, ended bool) {
	n := s.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.closed || s.broken {
		return false, true
	}
	if len(s.in) == 0 || !n.passesLocked(s.peer.host, s.host) || s.in[0].arrives.After(time.Now()) {
		return false, false
	}
	return s.in[0].data != nil, s.in[0].data == nil
}

// PeerHasClosed reports whether the end of the stream has arrived, even behind unread input, as POLLRDHUP does.
func (s *stream) PeerHasClosed() bool {
	n := s.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(s.in) == 0 || !n.passesLocked(s.peer.host, s.host) {
		return s.broken
	}
	last := s.in[len(s.in)-1]
	return s.broken || (last.data == nil && !last.arrives.After(time.Now()))
}

// Retransmissions returns how often TCP would have repeated a segment that [Host.LoseLargePackets] holds up.
func (s *stream) Retransmissions() int {
	s.host.net.mu.Lock()
	defer s.host.net.mu.Unlock()
	if s.stuckSince.IsZero() {
		return 0
	}
	return bits.Len64(uint64(time.Since(s.stuckSince)/retransmitAfter)+1) - 1 // the timeout doubles each time
}

// HoldsOutput reports whether written bytes are kept from the peer's machine by a cut, by their size, or by a full window. The machine
// of a frozen process takes them.
func (s *stream) HoldsOutput() bool {
	n, to := s.host.net, s.peer
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(to.in) == 0 {
		return false
	}
	isCut := n.cuts[route{s.host.ip, to.host.ip}] != nil
	return isCut || !s.stuckSince.IsZero() || to.queued >= window
}

// LoseLargePackets makes a stream to h stall for [BreakAfter] at its first write of more than size bytes, as a wrong MTU does.
func (h *Host) LoseLargePackets(size int) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.largestPacket = size
}

// ResetStreams breaks all streams of h, as the restart of a relay in front of it does.
func (h *Host) ResetStreams() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	for _, s := range h.net.streams {
		if s.host == h || s.peer.host == h {
			s.breakLocked()
			s.peer.breakLocked()
		}
	}
}
