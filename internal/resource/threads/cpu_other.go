//go:build !linux

package threads

import "time"

// cpuTime is nil, as the gain of one thread is known only for Linux.
var cpuTime func() time.Duration
