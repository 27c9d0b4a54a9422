package proxy

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	// beatEvery is how often the proxy notes that it runs.
	beatEvery = 50 * time.Millisecond
	// leastStall is the shortest time between two beats that counts as a stall.
	leastStall = beatEvery + 20*time.Millisecond
	// stallsKeptFor outlasts all attempts of a command.
	stallsKeptFor = time.Minute
)

// stalls remembers when the process has lately not run, as on a machine that is frozen or starved of CPU. Input that
// seems to arrive at the end of a stall can have been sent at its beginning.
type stalls struct {
	mu     sync.Mutex
	beat   time.Time
	recent []stall // oldest first
}

type stall struct{ from, to time.Time }

// watch notes that the process runs, until ctx ends.
func (all *stalls) watch(ctx context.Context) {
	for running := true; running; running = sleep.For(ctx, beatEvery) {
		all.mu.Lock()
		all.noteLocked(time.Now())
		all.mu.Unlock()
	}
}

func (all *stalls) noteLocked(now time.Time) {
	if !all.beat.IsZero() && now.Sub(all.beat) >= leastStall {
		all.recent = slices.DeleteFunc(all.recent, func(s stall) bool { return all.beat.Sub(s.to) > stallsKeptFor })
		all.recent = append(all.recent, stall{from: all.beat, to: now})
	}
	all.beat = now
}

// anySince reports whether a stall has ended after the given time.
func (all *stalls) anySince(began time.Time) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.noteLocked(time.Now())
	return len(all.recent) > 0 && all.recent[len(all.recent)-1].to.After(began)
}

// earliest returns when input was sent at the earliest that seems to have been sent at the given time.
func (all *stalls) earliest(seems time.Time) time.Time {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.noteLocked(time.Now()) // the caller may be the first to run after a stall
	for _, s := range all.recent {
		if seems.After(s.from) && seems.Before(s.to.Add(noticeableDelay)) { // not all sessions wake at once
			return s.from
		}
	}
	return seems
}
