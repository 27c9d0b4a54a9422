//go:build unix

package sockets

import (
	"net"
	"syscall"

	"github.com/attunekv/attune/internal/transport/rawio"
)

func peekSocket(socket net.Conn) (input, ended bool) {
	conn, ok := socket.(syscall.Conn)
	if !ok {
		return false, false
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return false, true
	}
	var n int
	var errno syscall.Errno
	closed := raw.Control(func(fd uintptr) { n, errno = rawio.Peek(int(fd)) })
	empty := errno == syscall.EAGAIN || errno == syscall.EINTR
	return n > 0, closed != nil || (n <= 0 && !empty)
}
