package mux

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// maxUnsent limits the bytes that wait in the kernel to be sent. There, no stream can go ahead of another.
	maxUnsent = 64 << 10
	// deadAfter ends a connection whose bytes are not acknowledged. Keepalive watches only a connection with none in transit.
	deadAfter = time.Minute
	// smallSegment is the data in a packet of 1280 bytes, the least MTU of IPv6.
	smallSegment = 1220
)

func setOptions(socket net.Conn) {
	conn, ok := socket.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := conn.SyscallConn()
	if err != nil {
		return
	}
	// These fail for a unix socket, which does not need them.
	_ = raw.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_NOTSENT_LOWAT, maxUnsent)
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(deadAfter.Milliseconds()))
	})
}

// LimitPackets is the [net.Dialer.Control] for the main lane over TCP. It makes both sides send packets that pass a path with
// a wrong MTU. Otherwise one large packet would block all streams.
func LimitPackets(_, _ string, socket syscall.RawConn) error {
	return socket.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG, smallSegment) // other paths work without it
	})
}
