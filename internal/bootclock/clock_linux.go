package bootclock

import (
	"fmt"
	"time"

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
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &now); err != nil {
		panic(err)
	}
	return time.Duration(now.Nano())
}
