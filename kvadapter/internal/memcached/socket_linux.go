package memcached

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// loopSocket is a non-blocking connection of a LoopReader. The runtime's poller does not know it, and so is not woken by it.
type loopSocket struct {
	fd     int
	server *memcachedServer
	remote net.Addr

	adopted bool // its loop polls it; guarded by loopSockets.mu
}

// loopSockets has the open loopSockets of a server.
type loopSockets struct {
	limit atomic.Int64
	taken atomic.Int64 // sockets that are open or being dialled

	mu   sync.Mutex
	open map[*loopSocket]struct{} // guarded by mu
}

func (all *loopSockets) hasRoom() bool { return all.taken.Load() < all.limit.Load() }

// setLimit bounds the number of sockets. If there are more, all end, and the loops dial anew.
func (all *loopSockets) setLimit(n int) {
	all.limit.Store(int64(n))
	if all.taken.Load() > int64(n) {
		all.hangUp()
	}
}

// dialForLoop connects in the background. The channel yields nil if that fails. The failure is not counted, as the gets
// that gomemcache makes meanwhile show the health of the server.
func (s *memcachedServer) dialForLoop() <-chan *loopSocket {
	result := make(chan *loopSocket, 1)
	if !s.Tasks.Start(func(ctx context.Context) { result <- s.dialLoopSocket(ctx) }) {
		result <- nil
	}
	return result
}

func (s *memcachedServer) dialLoopSocket(ctx context.Context) (socket *loopSocket) {
	taken := s.loops.taken.Add(1)
	defer func() {
		if socket == nil {
			s.loops.taken.Add(-1)
		}
	}()
	if taken > s.loops.limit.Load() {
		return nil
	}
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
	if taken > s.loops.limit.Load() { // the share has shrunk meanwhile
		_ = unix.Close(fd) // nothing was sent
		return nil
	}
	if s.loops.open == nil {
		s.loops.open = make(map[*loopSocket]struct{})
	}
	socket = &loopSocket{fd: fd, server: s, remote: conn.RemoteAddr()}
	s.loops.open[socket] = struct{}{}
	return socket
}

// adopt makes the calling loop the only one that closes the socket. It returns false if the socket is closed already.
func (c *loopSocket) adopt() bool {
	all := &c.server.loops
	all.mu.Lock()
	defer all.mu.Unlock()
	_, c.adopted = all.open[c]
	return c.adopted
}

func (c *loopSocket) close() {
	all := &c.server.loops
	all.mu.Lock()
	defer all.mu.Unlock()
	all.closeLocked(c)
}

func (all *loopSockets) closeLocked(c *loopSocket) {
	if _, isOpen := all.open[c]; isOpen {
		delete(all.open, c)
		_ = unix.Close(c.fd) // nothing is left to send
		all.taken.Add(-1)
	}
}

// hangUp ends all connections. Each loop then finds the end of its input, and closes its descriptor. A socket that no
// loop polls yet is closed here, as its loop may never have another get for this server.
func (all *loopSockets) hangUp() {
	all.mu.Lock()
	defer all.mu.Unlock()
	for c := range all.open {
		if c.adopted {
			_ = unix.Shutdown(c.fd, unix.SHUT_RDWR) // it fails if the connection has ended already
		} else {
			all.closeLocked(c)
		}
	}
}
