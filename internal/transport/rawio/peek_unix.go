//go:build unix && !linux

package rawio

import "syscall"

// Peek returns 1 if a non-blocking socket has input, and 0 if its input has ended. It takes nothing out. Errors: those of
// recv(2), so EAGAIN if the socket is empty.
func Peek(fd int) (int, syscall.Errno) {
	n, _, err := syscall.Recvfrom(fd, make([]byte, 1), syscall.MSG_PEEK)
	errno, _ := err.(syscall.Errno)
	return n, errno
}
