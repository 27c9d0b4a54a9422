package bootclock

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestNowIsTheTimeSinceTheBoot(t *testing.T) {
	var kernel unix.Timespec
	before := Now()
	err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &kernel)
	after := Now()
	if err != nil || kernel.Nano() < int64(before) || kernel.Nano() > int64(after) {
		t.Errorf("%d ns is not between %v and %v: %v", kernel.Nano(), before, after, err)
	}
}
