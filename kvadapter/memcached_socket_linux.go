package kvadapter

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/rawio"
)

// loopSocket is a non-blocking connection of a LoopReader. The runtime's poller does not know it, and so is not woken by it.
type loopSocket struct {
	fd     int
	server *memcachedServer
	remote net.Addr
	known  *[]netip.Addr // as in memcachedConn
}

// loopSockets has the open loopSockets of a server.
type loopSockets struct {
	mu  sync.Mutex
	fds map[int]bool
}

// dialForLoop connects in the background. The channel yields nil if that fails. The failure is not counted, as the gets
// that gomemcache makes meanwhile show the health of the server.
func (s *memcachedServer) dialForLoop() <-chan *loopSocket {
	result := make(chan *loopSocket, 1)
	if !s.tasks.start(func(ctx context.Context) { result <- s.dialLoopSocket(ctx) }) {
		result <- nil
	}
	return result
}

func (s *memcachedServer) dialLoopSocket(ctx context.Context) *loopSocket {
	conn, err := s.dialWithin(ctx, s.dial)
	if err != nil {
		return nil
	}
	defer conn.Close() // the duplicate stays open
	fd, err := rawio.Duplicate(rawio.Unwrap(conn.Conn).(syscall.Conn))
	if err != nil {
		return nil
	}
	s.loops.mu.Lock()
	defer s.loops.mu.Unlock()
	if s.loops.fds == nil {
		s.loops.fds = make(map[int]bool)
	}
	s.loops.fds[fd] = true
	return &loopSocket{fd: fd, server: s, remote: conn.RemoteAddr()}
}

func (c *loopSocket) close() {
	all := &c.server.loops
	all.mu.Lock()
	defer all.mu.Unlock()
	delete(all.fds, c.fd)
	_ = unix.Close(c.fd) // nothing is left to send
}

// hangUp ends all connections. Each loop then finds the end of its input, and closes its descriptor.
func (all *loopSockets) hangUp() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for fd := range all.fds {
		_ = unix.Shutdown(fd, unix.SHUT_RDWR) // it fails if the connection has ended already
	}
}
