package bootclock

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Check returns an error if this system has no such clock.
func Check() error {
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, new(unix.Timespec)); err != nil {
		return fmt.Errorf("CLOCK_BOOTTIME cannot be read: %w", err)
	}
	return nil
}

// Now returns the time since the machine was booted. It costs a system call, and panics where Check fails.
func Now() time.Duration {
	var now unix.Timespec
	// An ordinary call would wake the scheduler's monitor, which costs a lightly loaded controller far more than the call.
	_, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&now)), 0)
	if errno != 0 {
		panic(errno)
	}
	return time.Duration(now.Nano())
}
