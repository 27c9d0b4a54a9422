package simnet

import (
	"context"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/network"
)

const (
	// backlog is how many streams or packets wait at a port.
	backlog = 1024
	// connectAgainAfter is the interval of attempts to connect across a cut.
	connectAgainAfter = time.Second
	firstPort         = 32768
	// firstFreePort is for listeners. It is above the ports that tests name.
	firstFreePort = 20000
)

// Host is the sockets of one process. Addresses are IP literals with a port.
type Host struct {
	net    *Net
	ip     netip.Addr
	client bool

	killed    bool
	frozen    bool
	dialed    int    // streams, which gives their ports
	assigned  uint16 // ports, to listeners that asked for any
	listeners map[uint16]*listener

	packetDelay time.Duration // see DelayPackets

	largestPacket int // in bytes; 0 if there is no limit
}

var _ network.Network = (*Host)(nil)

// Server starts a process at an address, in place of any earlier one.
func (n *Net) Server(ip netip.Addr) *Host { return n.host(ip, false) }

// Client is Server for a process whose streams have [LocalDelay] and no loss.
func (n *Net) Client(ip netip.Addr) *Host { return n.host(ip, true) }

func (n *Net) host(ip netip.Addr, client bool) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &Host{net: n, ip: ip, client: client, listeners: make(map[uint16]*listener)}
	n.hosts[ip] = h
	return h
}

// Kill closes all streams of the process, as the kernel does when it dies. Nothing that the process does
// afterwards reaches another.
func (h *Host) Kill() {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.killed, h.frozen = true, false
	for _, s := range h.net.streams {
		for _, end := range []*stream{s, s.peer} {
			if end.host == h {
				end.closeLocked()
			}
		}
	}
	h.net.wakeStreamsLocked()
}

// Freeze stops or resumes all traffic of the process, that of clients too. Its streams stay open and
// deliver everything later, as after SIGSTOP. Unlike with that signal, the timers of the process go on.
func (h *Host) Freeze(frozen bool) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.frozen = frozen
	h.net.wakeStreamsLocked()
}

// Listen accepts streams at an address. Port 0 means one that was never used.
func (h *Host) Listen(addr string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return h.listen(at.Port())
}

func (h *Host) listen(port uint16) (*listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if port == 0 {
		port = firstFreePort + h.assigned
		h.assigned++
	}
	if h.listeners[port] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &listener{host: h, addr: netip.AddrPortFrom(h.ip, port), accepted: make(chan net.Conn, backlog), closed: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

// Dial opens a stream. Across a cut it tries until ctx ends.
func (h *Host) Dial(ctx context.Context, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	failed := func(err error) error {
		return &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	for wait := h.roundTrip(to.Addr()); ; wait = connectAgainAfter {
		if !sleep.For(ctx, wait) {
			if ctx.Err() == context.Canceled {
				return nil, failed(context.Canceled)
			}
			return nil, failed(os.ErrDeadlineExceeded)
		}
		switch s, err := h.connect(to); {
		case err != nil:
			return nil, failed(err)
		case s != nil:
			return s, nil
		}
	}
}

func (h *Host) roundTrip(to netip.Addr) time.Duration {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if far := h.net.hosts[to]; far != nil {
		return 2 * h.net.delayLocked(h, far)
	}
	return 2 * LocalDelay
}

// connect returns neither a stream nor an error if the attempt gets no response.
func (h *Host) connect(to netip.AddrPort) (*stream, error) {
	n := h.net
	n.mu.Lock()
	defer n.mu.Unlock()
	cut := n.cuts[route{h.ip, to.Addr()}] != nil || n.cuts[route{to.Addr(), h.ip}] != nil
	if !h.killed && (cut || h.frozen) {
		return nil, nil
	}
	far := n.hosts[to.Addr()]
	if h.killed || far == nil || far.killed || far.listeners[to.Port()] == nil {
		return nil, syscall.ECONNREFUSED
	}
	h.dialed++
	own := netip.AddrPortFrom(h.ip, uint16(firstPort+h.dialed%firstPort))
	near, other := newStream(h, own), newStream(far, to)
	near.peer, other.peer = other, near
	select {
	case far.listeners[to.Port()].accepted <- other:
	default:
		return nil, nil
	}
	n.streams = append(slices.DeleteFunc(n.streams, (*stream).endedLocked), near)
	return near, nil
}

// listener is a port of a Host.
type listener struct {
	host     *Host
	addr     netip.AddrPort
	accepted chan net.Conn
	closed   chan struct{}
	gossip   *gossip // nil if it takes no packets
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.host.net.mu.Lock()
	defer l.host.net.mu.Unlock()
	if l.host.listeners[l.addr.Port()] != l {
		return nil
	}
	delete(l.host.listeners, l.addr.Port())
	close(l.closed)
	for {
		select {
		case c := <-l.accepted:
			c.(*stream).closeLocked()
		default:
			return nil
		}
	}
}
