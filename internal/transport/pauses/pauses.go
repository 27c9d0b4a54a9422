// Package pauses judges how long a peer may be silent before it is given up, from how long live peers have been silent.
// Its [Stopwatch] measures such a silence without the stalls of this process, and its [Detector] notices these stalls.
package pauses

import (
	"math"
	"sync"
	"time"
)

const (
	// Outage is the longest silence that counts as a pause. A longer one was rightly taken for a failure.
	Outage = time.Second
	// halfLife is the time after which a pause counts half.
	halfLife = time.Minute
)

// History remembers the longest recent pause. The zero value has none. It may be used concurrently.
type History struct {
	mu      sync.Mutex
	longest time.Duration
	at      time.Time
}

// Note records a silence that has just ended.
func (h *History) Note(silence time.Duration, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if silence <= Outage && silence > h.longestLocked(now) {
		h.longest, h.at = silence, now
	}
}

// Patience returns half as much again as the longest recent pause. So a peer that was given up too early gets more time.
func (h *History) Patience(now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.longestLocked(now) * 3 / 2
}

func (h *History) longestLocked(now time.Time) time.Duration {
	return time.Duration(float64(h.longest) * math.Exp2(-now.Sub(h.at).Seconds()/halfLife.Seconds()))
}
