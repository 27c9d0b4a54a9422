package faults

import (
	"testing"
	"time"

	"github.com/attunekv/attune/lab/history"
)

// Many connections on all controllers increment one key.
func TestOneHotCounter(t *testing.T) {
	onlyLong(t)
	const key = "hot"
	levels(t, func(t *testing.T, level string) {
		counting(t, scenario{
			Level:    level,
			workload: history.Increments(key),
			clients:  256,
			pause:    time.Nanosecond,
			faults:   func(s *stage) { s.lastFor(100_000) },
		}, key)
	}, linearizable, sequential)
}
