package sockets

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

func socketRetransmissions(socket net.Conn) (count int) {
	control(socket, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			count = int(info.Retransmits)
		}
	})
	return count
}

func socketHoldsOutput(socket net.Conn) bool {
	holds := true
	control(socket, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			holds = info.Retransmits > 0 || info.Notsent_bytes > 0
			return
		}
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLOUT}} // a unix socket passes on all that it takes
		_, err = unix.Poll(polled, 0)
		holds = err != nil || polled[0].Revents&unix.POLLOUT == 0
	})
	return holds
}

// Silence returns the time since data last arrived at a socket. Only TCP knows that.
func Silence(socket net.Conn) (silence time.Duration, known bool) {
	control(socket, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil {
			silence, known = time.Duration(info.Last_data_recv)*time.Millisecond, true
		}
	})
	return silence, known
}

// OpenedAt returns the earliest time at which a connection can have been opened, on which the proxy has sent nothing yet. It is
// zero if that is unknown, as it is except for TCP.
func OpenedAt(socket net.Conn) (opened time.Time) {
	control(socket, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		if err == nil && info.Snd_mss > 0 { // gVisor leaves most fields at 0
			opened = time.Now().Add(-Tick - time.Duration(info.Last_data_sent)*time.Millisecond)
		}
	})
	return opened
}

func socketPeerHasClosed(socket net.Conn) (closed bool) {
	control(socket, func(fd int) {
		polled := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}
		_, err := unix.Poll(polled, 0)
		closed = err == nil && polled[0].Revents&unix.POLLRDHUP != 0
	})
	return closed
}

// control calls f with the descriptor of a socket, unless that is closed.
func control(socket net.Conn, f func(fd int)) {
	conn, ok := socket.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := conn.SyscallConn()
	if err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) }) // it fails only if the socket is closed
	}
}
