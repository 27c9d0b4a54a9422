package server

import (
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// nothingToRead reports whether a socket has no input, or a listener no connection in its backlog.
func nothingToRead(fd int) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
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
		_ = raw.Control(func(fd uintptr) { empty = nothingToRead(int(fd)) }) // it fails only if l is closed
	}
	return empty
}

// hasNoInput reports whether all commands that have reached this machine are executed.
func (lc *loopConn) hasNoInput() bool {
	undecrypted := lc.tls != nil && (lc.tls.more || len(lc.tls.at.in) > 0)
	return !undecrypted && lc.s.drained() && nothingToRead(lc.fd)
}

// renewIdle finds, once after each pause, the connections that have received nothing during it.
func (l *loop) renewIdle() {
	n := l.srv.pauses.n.Load()
	if n == l.pauses.Load() {
		return
	}
	defer l.pauses.Store(n)
	for _, lc := range l.conns {
		if lc != nil && !lc.parked {
			lc.s.fresh.renew(lc.hasNoInput)
		}
	}
}

// awaitRenewal returns when renewIdle has handled n pauses.
func (l *loop) awaitRenewal(n uint64) {
	for l.pauses.Load() < n && !l.env.Draining.Load() {
		l.wake()
		time.Sleep(time.Millisecond)
	}
}
