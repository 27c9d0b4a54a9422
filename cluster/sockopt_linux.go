package cluster

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout ends a connection whose peer does not acknowledge data for d. Keepalive does
// not detect that: it is for idle connections.
func setUserTimeout(conn *net.TCPConn, d time.Duration) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return // closed: the next use returns the error
	}
	raw.Control(func(fd uintptr) {
		// It cannot fail on a TCP socket, and if it did, a dead peer would merely be detected
		// later.
		_ = unix.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond))
	})
}
