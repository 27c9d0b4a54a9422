package server

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// lacksEvent reports whether a socket has neither an event of poll nor an error.
func lacksEvent(fd int, event int16) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: event}}, 0)
		if err != unix.EINTR {
			return err == nil && n == 0
		}
	}
}

// backlogIsEmpty reports whether l is known to have no connection that waits.
func backlogIsEmpty(l net.Listener) (empty bool) {
	socket, ok := l.(syscall.Conn)
	if !ok {
		return false
	}
	if raw, err := socket.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { empty = lacksEvent(int(fd), unix.POLLIN) }) // it fails only if l is closed
	}
	return empty
}

var _ socket = (*loopConn)(nil)

// queued counts the ciphertext of a TLS connection, which is longer than its plaintext.
func (lc *loopConn) queued() (bytes int, connected bool) {
	bytes, err := unix.IoctlGetInt(lc.fd, unix.SIOCINQ)
	if err != nil {
		return InputSize, false
	}
	if t := lc.tls; t != nil {
		t.lateInSocket = bytes
		bytes += len(t.at.in)
		if t.more {
			bytes += InputSize // crypto/tls does not tell how much it holds
		}
	}
	return bytes, lacksEvent(lc.fd, unix.POLLRDHUP)
}

// noticePauses marks the late input of all connections, once after each pause.
func (l *loop) noticePauses() {
	n := l.srv.pauses.countAt(l.now)
	if n == l.pauses.Load() {
		return
	}
	defer l.pauses.Store(n)
	for _, lc := range l.conns {
		if lc != nil {
			lc.s.noticePauses(l.now)
		}
	}
}

// awaitNotice returns when noticePauses has handled n pauses.
func (l *loop) awaitNotice(n uint64) {
	for l.pauses.Load() < n && !l.env.Draining.Load() {
		l.wake()
		time.Sleep(time.Millisecond)
	}
}
