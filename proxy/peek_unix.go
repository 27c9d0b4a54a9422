//go:build unix

package proxy

import (
	"net"
	"syscall"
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
	n := 0
	closed := raw.Control(func(fd uintptr) { n, _, err = syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK) })
	empty := err == syscall.EAGAIN || err == syscall.EINTR
	return n > 0, closed != nil || (n <= 0 && !empty)
}
