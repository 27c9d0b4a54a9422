package cluster

import (
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// setUserTimeout ends a connection whose peer does not acknowledge data for d. Keepalive does
// not detect that: it is for idle connections.
func setUserTimeout(conn *net.TCPConn, d time.Duration) {
	setTCPOption(conn, unix.TCP_USER_TIMEOUT, int(d/time.Millisecond))
}

// limitUnsent makes writes block while the kernel holds that many unsent bytes. Otherwise the kernel buffers megabytes,
// which [Bus.Backlog] does not count.
func limitUnsent(conn *net.TCPConn, bytes int) { setTCPOption(conn, unix.TCP_NOTSENT_LOWAT, bytes) }

// setTCPOption ignores errors: a connection works without these options, and the next use of a closed
// one fails.
func setTCPOption(conn *net.TCPConn, option, value int) {
	if raw, err := conn.SyscallConn(); err == nil {
		raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, option, value) })
	}
}
