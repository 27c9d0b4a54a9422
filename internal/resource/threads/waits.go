package threads

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// rereadAfter is the CPU time after which the waits are read again. That takes a file for each thread, which an idle process should be spared.
const rereadAfter = 10 * time.Millisecond

// withWaits returns a clock that is the sum of cpuTime and a recent value of waitTime.
func withWaits(cpuTime, waitTime func() time.Duration) func() time.Duration {
	readAt, waited := cpuTime(), waitTime()
	return func() time.Duration {
		used := cpuTime()
		if used-readAt >= rereadAfter {
			readAt, waited = used, waitTime()
		}
		return used + waited
	}
}

// runQueueTime returns how long the threads of the process have waited for a core, or 0 if the kernel does not tell.
func runQueueTime() (sum time.Duration) {
	const dir = "/proc/self/task"
	threads, _ := os.ReadDir(dir) // a glob would also list the many files of each thread
	for _, thread := range threads {
		text, err := os.ReadFile(filepath.Join(dir, thread.Name(), "schedstat"))
		if err != nil {
			continue // the thread has ended
		}
		var ran, waited time.Duration
		_, _ = fmt.Sscan(string(text), &ran, &waited) // an error leaves 0
		sum += waited
	}
	return sum
}
