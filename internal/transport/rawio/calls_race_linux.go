//go:build race

package rawio

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// Read is read(2) of a non-blocking descriptor. For the race detector, it happens after the
// Write of its data, as with package net.
func Read(fd int, b []byte) (int, syscall.Errno) { return happenedBefore(unix.Read(fd, b)) }

// Write is write(2) to a non-blocking descriptor.
func Write(fd int, b []byte) (int, syscall.Errno) { return happenedBefore(unix.Write(fd, b)) }

// WriteSegments sends the first MaxSegments of segments to a non-blocking socket.
func WriteSegments(fd int, segments [][]byte) (int, syscall.Errno) {
	return happenedBefore(unix.Writev(fd, segments[:min(len(segments), MaxSegments)]))
}

func happenedBefore(n int, err error) (int, syscall.Errno) {
	errno, _ := err.(syscall.Errno)
	return result(uintptr(n), errno)
}
