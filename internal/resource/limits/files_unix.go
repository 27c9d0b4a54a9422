//go:build unix

package limits

import (
	"math"
	"syscall"
)

// OpenFiles returns how many descriptors this process may have. Go raises the soft limit to the hard limit at startup.
func OpenFiles() int {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return math.MaxInt32
	}
	return int(min(limit.Cur, math.MaxInt32))
}
