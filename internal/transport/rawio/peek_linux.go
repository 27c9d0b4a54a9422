package rawio

import (
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Peek returns 1 if a non-blocking socket has input, and 0 if its input has ended. It takes nothing out. Errors: those of
// recv(2), so EAGAIN if the socket is empty.
func Peek(fd int) (int, syscall.Errno) {
	var first byte
	n, _, errno := syscall.RawSyscall6(unix.SYS_RECVFROM, uintptr(fd), uintptr(unsafe.Pointer(&first)), 1, unix.MSG_PEEK, 0, 0)
	return result(n, errno)
}
