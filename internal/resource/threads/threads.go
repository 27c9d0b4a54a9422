// Package threads runs a process on one thread for as long as that suffices.
//
// Whenever a goroutine wakes another, Go also wakes an idle thread, which then looks for work. Below the load of one core, that
// takes more CPU than the commands do. It also divides what one thread would have sent together.
package threads

import (
	"context"
	"os"
	"runtime"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

const (
	lookEvery = 100 * time.Millisecond
	// A process that uses more than busyCores gets all of its threads. It returns to one thread when it has used less than calmCores
	// for calmFor.
	busyCores = 0.85
	calmCores = 0.7
	calmFor   = time.Second
)

// Load says which time of the process's threads counts as its load.
type Load int

const (
	// Running is the time on a core. Where other processes keep all cores busy, the process therefore stays on one thread.
	Running Load = iota
	// RunningOrWaiting adds the time in which threads wait for a core. So a process with much work competes with all of its threads.
	RunningOrWaiting
)

// Adapt changes GOMAXPROCS between 1 and what the process may use, until ctx ends. It returns at once on systems other
// than Linux.
func Adapt(ctx context.Context, load Load) {
	if cpuTime == nil {
		return
	}
	clock := cpuTime
	if load == RunningOrWaiting {
		clock = withWaits(cpuTime, runQueueTime)
	}
	useAll := runtime.SetDefaultGOMAXPROCS // it follows the limit of a container, but ignores the environment
	if os.Getenv("GOMAXPROCS") != "" {
		chosen := runtime.GOMAXPROCS(0)
		useAll = func() { runtime.GOMAXPROCS(chosen) }
	}
	adapt(ctx, clock, func() { runtime.GOMAXPROCS(1) }, useAll)
}

// adapt calls useOne and useAll in turn, as the growth of cpuTime demands. Its last call is useAll.
func adapt(ctx context.Context, cpuTime func() time.Duration, useOne, useAll func()) {
	m := meter{cpuTime: cpuTime, lookedAt: time.Now(), used: cpuTime()}
	for ctx.Err() == nil {
		useOne()
		for ctx.Err() == nil && m.next(ctx) <= busyCores {
		}
		useAll()
		for neededAt := time.Now(); ctx.Err() == nil && time.Since(neededAt) < calmFor; {
			if m.next(ctx) > calmCores {
				neededAt = time.Now()
			}
		}
	}
}

// meter measures the load of the process.
type meter struct {
	cpuTime  func() time.Duration
	lookedAt time.Time
	used     time.Duration // cpuTime at lookedAt
}

// next waits for lookEvery, and returns how many cores the process has used since the last call. It returns 0 if ctx ends first.
func (m *meter) next(ctx context.Context) (cores float64) {
	if !sleep.For(ctx, lookEvery) {
		return 0
	}
	before := *m
	m.lookedAt, m.used = time.Now(), m.cpuTime()
	return float64(m.used-before.used) / float64(m.lookedAt.Sub(before.lookedAt))
}
