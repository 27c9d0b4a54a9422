package pauses

import (
	"testing"
	"time"
)

func TestPatienceFollowsTheLongestRecentPause(t *testing.T) {
	const ms = time.Millisecond
	var h History
	now := time.Now()
	for i, step := range []struct{ after, silence, want time.Duration }{
		{0, 0, 0},
		{0, 400 * ms, 600 * ms},
		{0, 100 * ms, 600 * ms},
		{0, Outage + ms, 600 * ms},
		{halfLife, 100 * ms, 300 * ms},
		{0, 300 * ms, 450 * ms},
	} {
		now = now.Add(step.after)
		h.Note(step.silence, now)
		if got := h.Patience(now); got != step.want {
			t.Errorf("step %d: %v, want %v", i, got, step.want)
		}
	}
}
