package server

import (
	"errors"
	"net"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// socketListener accepts connections for the event loops. Package net would set five options on each and register it with
// the runtime, and a loop would have to undo that: ten system calls, where a client without persistent connections needs about as many in all.
type socketListener struct {
	*os.File
	raw  syscall.RawConn
	addr *net.TCPAddr
	// inherits is set once a connection has arrived with all inheritedOptions. Only Accept uses it.
	inherits bool
}

// forLoops replaces l by a socketListener if it is a plain TCP listener. After an error, l is closed.
func forLoops(l net.Listener) (net.Listener, error) {
	tcp, ok := l.(*net.TCPListener)
	if !ok {
		return l, nil
	}
	defer tcp.Close() // the duplicate stays open
	fd, err := rawio.Duplicate(tcp)
	if err != nil {
		return nil, err
	}
	s := &socketListener{File: os.NewFile(uintptr(fd), "listener"), addr: tcp.Addr().(*net.TCPAddr)}
	s.raw, err = s.SyscallConn()
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// inheritedOptions are those that package net gives a connection.
var inheritedOptions = []struct{ level, name, value int }{
	{unix.IPPROTO_TCP, unix.TCP_NODELAY, 1},
	{unix.SOL_SOCKET, unix.SO_KEEPALIVE, 1},
	{unix.IPPROTO_TCP, unix.TCP_KEEPIDLE, 15},
	{unix.IPPROTO_TCP, unix.TCP_KEEPINTVL, 15},
	{unix.IPPROTO_TCP, unix.TCP_KEEPCNT, 9},
}

// setInheritedOptions prepares a socket before it listens, so that even its first connection has the options.
func setInheritedOptions(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) { setOptions(int(fd)) })
}

func setOptions(fd int) {
	for _, o := range inheritedOptions {
		_ = unix.SetsockoptInt(fd, o.level, o.name, o.value) // as in package net, a system may lack one
	}
}

// hasOptions reports whether a socket has all inheritedOptions.
func hasOptions(fd int) bool {
	for _, o := range inheritedOptions {
		if value, err := unix.GetsockoptInt(fd, o.level, o.name); err != nil || value != o.value {
			return false
		}
	}
	return true
}

// ensureOptions sets the options of a new connection, unless the system passes them on from the listener. gVisor does not.
func (l *socketListener) ensureOptions(fd int) {
	l.inherits = l.inherits || hasOptions(fd)
	if !l.inherits {
		setOptions(fd)
	}
}

func (l *socketListener) Addr() net.Addr { return l.addr }

// Accept returns a *bareSocket.
func (l *socketListener) Accept() (net.Conn, error) {
	c := &bareSocket{local: l.addr}
	var remote syscall.Sockaddr
	var failed error
	err := l.raw.Read(func(fd uintptr) bool {
		for {
			c.fd, remote, failed = syscall.Accept4(int(fd), syscall.SOCK_NONBLOCK|syscall.SOCK_CLOEXEC)
			if failed != syscall.EINTR && failed != syscall.ECONNABORTED {
				return failed != syscall.EAGAIN
			}
		}
	})
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, err
	case err != nil: // package os does not export the error of a wait that Close has ended
		return nil, net.ErrClosed
	case failed != nil:
		return nil, os.NewSyscallError("accept4", failed)
	}
	l.ensureOptions(c.fd)
	c.remote = tcpAddr(remote)
	if l.addr.IP.IsUnspecified() {
		local, _ := syscall.Getsockname(c.fd)
		c.local = tcpAddr(local)
	}
	return c, nil
}

func tcpAddr(addr syscall.Sockaddr) *net.TCPAddr {
	switch a := addr.(type) {
	case *syscall.SockaddrInet4:
		return &net.TCPAddr{IP: a.Addr[:], Port: a.Port}
	case *syscall.SockaddrInet6:
		tcp := &net.TCPAddr{IP: a.Addr[:], Port: a.Port}
		if a.ZoneId != 0 {
			tcp.Zone = strconv.Itoa(int(a.ZoneId))
		}
		return tcp
	}
	return new(net.TCPAddr)
}

// bareSocket is a connection that the runtime does not know. Its reads and writes never wait. It must be either closed
// once, or passed to takeDescriptor.
type bareSocket struct {
	fd            int
	local, remote *net.TCPAddr
}

func (c *bareSocket) Read(p []byte) (int, error)     { return unix.Read(c.fd, p) }
func (c *bareSocket) Write(p []byte) (int, error)    { return unix.Write(c.fd, p) }
func (c *bareSocket) Close() error                   { return unix.Close(c.fd) }
func (c *bareSocket) LocalAddr() net.Addr            { return c.local }
func (c *bareSocket) RemoteAddr() net.Addr           { return c.remote }
func (*bareSocket) SetDeadline(time.Time) error      { return os.ErrNoDeadline }
func (*bareSocket) SetReadDeadline(time.Time) error  { return os.ErrNoDeadline }
func (*bareSocket) SetWriteDeadline(time.Time) error { return os.ErrNoDeadline }

// takeDescriptor returns a descriptor of c, which the caller closes. Of c itself only the addresses stay usable.
func takeDescriptor(c net.Conn) (int, error) {
	if bare, ok := c.(*bareSocket); ok {
		return bare.fd, nil
	}
	defer c.Close() // the duplicate stays open
	return rawio.Duplicate(c.(syscall.Conn))
}
