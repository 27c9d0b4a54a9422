package pauses

import "time"

const (
	// CheckEvery is the interval of a [Stopwatch] whose checks are punctual.
	CheckEvery = 50 * time.Millisecond
	// lateCheck is the delay from which a check counts as late.
	lateCheck = 20 * time.Millisecond
	// maxDoublings is how often the time between two checks is doubled at most.
	maxDoublings = 5
)

// IsLate reports whether a check that is overdue by so much counts as late.
func IsLate(overdue time.Duration) bool { return overdue >= lateCheck }

// Stopwatch measures a wait for a peer. It leaves out the time by which the waiting goroutine is late, in which this process
// may not even have sent its request. It also spaces out late checks: those of thousands of sessions would take all the CPU of
// a process that has little, and leave none for their commands.
type Stopwatch struct {
	last      time.Time // the beginning of the wait, or the last call of Waited
	passed    time.Duration
	doublings int
}

// StartStopwatch returns a Stopwatch for a wait that begins now.
func StartStopwatch(now time.Time) Stopwatch { return Stopwatch{last: now} }

// Interval returns the longest time from one call of Waited to the next.
func (w *Stopwatch) Interval() time.Duration { return CheckEvery << w.doublings }

// Waited returns the time so far.
func (w *Stopwatch) Waited(now time.Time) time.Duration {
	gap, punctual := now.Sub(w.last), w.Interval()+lateCheck
	w.passed += min(gap, punctual)
	w.last = now
	if gap > punctual {
		w.doublings = min(w.doublings+1, maxDoublings)
	} else {
		w.doublings = max(w.doublings-1, 0)
	}
	return w.passed
}
