package timeslice

import (
	"os"
	"runtime"

	"golang.org/x/sys/unix"

	"github.com/attunekv/attune/internal/transport/rawio"
)

// openPoll returns the awaitPoll of a slicer.
func openPoll() (func(), error) {
	fd, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		return nil, os.NewSyscallError("eventfd", err)
	}
	event, err := os.NewFile(uintptr(fd), "eventfd").SyscallConn()
	if err != nil {
		return nil, err
	}
	return func() {
		signalled := false
		_ = event.Read(func(uintptr) (done bool) { // after an error, the work just goes on
			if signalled {
				return true
			}
			signalled = true
			_, errno := rawio.Write(fd, []byte{1, 7: 0}) // the runtime's poller is edge-triggered, so it is never read
			return errno != 0
		})
		runtime.Gosched() // the others that this poll has woken go first
	}, nil
}
