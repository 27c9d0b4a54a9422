package group

import "testing"

// Between the leader's times, the log clock advances by the local clock. Times that are behind set it back only if they stay
// so, or clocks of different rates would drift apart.
func TestLogClock(t *testing.T) {
	const origin = 1_000_000
	var c logClock
	for _, step := range []struct {
		name             string
		mono, late, want int64 // late and want are by how much the leader's time and then the clock are behind origin+mono
	}{
		{"the first time", 500, 30, 30},
		{"a delayed one", 800, 200, 30},
		{"one that is faster than all before", 810, 0, 0},
		{"the first of a burst after a pause", 3 * rebase, 2 * rebase, 0},
		{"the last of that burst", 3*rebase + 1, 2*rebase - 300, 0},
		{"one after that pause", 3*rebase + 100, 0, 0},
		{"the first of a slower clock", 4 * rebase, 60, 0},
		{"the next, with less delay", 4*rebase + 100, 50, 0},
		{"the last within rebase", 5 * rebase, 70, 0},
		{"one after another pause", 7 * rebase, 2 * rebase, 50},
	} {
		c.observe(origin+step.mono-step.late, step.mono)
		at := step.mono + 200
		if got := origin + at - c.now(at); got != step.want {
			t.Errorf("%s: the clock is %d ms behind, want %d", step.name, got, step.want)
		}
	}
}

// The clock is at 9000, and the leader's last time was 5000 behind it.
func TestLogClockSettles(t *testing.T) {
	for _, tc := range []struct {
		name                string
		vote, reading, want int64
	}{
		{"the leader's time was late", 3000, 9000, 9000},
		{"the leader's clock is behind", 3000, 4000, 4000},
		{"a voter's clock is even further behind", 1000, 1000, 4000},
		{"a voter's replica has a later time", 6000, 4000, 6000},
	} {
		var c logClock
		c.set(9000, 100)
		c.observe(4000, 100)
		c.keepAfter(tc.vote, 100)
		c.settle(tc.reading, 100)
		if got := c.now(100); got != tc.want {
			t.Errorf("%s: the clock is at %d, want %d", tc.name, got, tc.want)
		}
	}
}
