package sim

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// A run is short, and would spend much of its time on page faults. The runtime that replays asks for huge pages itself.
// On the standard one, the heap reuses a range that has them.
func init() {
	if isolated && !replays {
		_ = unix.Madvise(make([]byte, 256<<20), unix.MADV_HUGEPAGE) // without them the run is only slower
		runtime.GC()
	}
}
