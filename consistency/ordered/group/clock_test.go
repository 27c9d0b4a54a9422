package group

import "testing"

// Between entries the log clock advances by the local clock. Within some seconds, the entry with
// the lowest delay sets it; after that the next entry does, or clocks of different rates would
// drift apart.
func TestLogClock(t *testing.T) {
	var c logClock
	for i, step := range []struct{ time, mono, at, want int64 }{
		{1_000_000, 500, 500, 1_000_000},
		{1_000_000, 500, 700, 1_000_200},
		{1_000_100, 800, 800, 1_000_300},                                          // delayed
		{1_000_400, 810, 810, 1_000_400},                                          // faster than all before
		{1_000_400, 810 + rebase, 810 + rebase, 1_000_400 + rebase},               // not later than rebase
		{1_000_400 + rebase - 50, 811 + rebase, 811 + rebase, 1_000_350 + rebase}, // later
	} {
		c.observe(step.time, step.mono)
		if got := c.now(step.at); got != step.want {
			t.Errorf("step %d: %d, want %d", i, got, step.want)
		}
	}
}
