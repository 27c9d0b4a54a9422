package pauses

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
)

// stallsKeptFor outlasts all attempts of a command.
const stallsKeptFor = time.Minute

// A Detector notices the stalls of this process: times in which it has not run, as on a machine that is frozen or starved of
// CPU. Meanwhile the kernel still accepts connections and input. Its methods may be called concurrently. Most of them read the
// clock, as their caller may be the first to run after a stall.
type Detector struct {
	every   time.Duration
	isStall func(overdue time.Duration) bool
	created time.Time

	due   atomic.Int64 // when the next beat is due, as a duration since created; 0 before the first beat
	count atomic.Uint64

	mu     sync.Mutex // guards recent, and is held to change due and count
	recent []stall    // oldest first
}

type stall struct{ from, to time.Time }

// NewDetector returns a Detector that expects a beat at the interval every. isStall judges a beat that is overdue.
func NewDetector(every time.Duration, isStall func(overdue time.Duration) bool) *Detector {
	return &Detector{every: every, isStall: isStall, created: time.Now()}
}

// Watch beats until ctx ends.
func (d *Detector) Watch(ctx context.Context) {
	for running := true; running; running = sleep.For(ctx, d.every) {
		d.Beat()
	}
}

// Beat notes that the process runs, and returns the number of stalls so far.
func (d *Detector) Beat() uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.beatLocked()
	return d.count.Load()
}

func (d *Detector) beatLocked() {
	now := time.Now()
	if d.hasStalledUntil(now) {
		from := d.created.Add(time.Duration(d.due.Load()) - d.every)
		d.recent = slices.DeleteFunc(d.recent, func(s stall) bool { return from.Sub(s.to) > stallsKeptFor })
		d.recent = append(d.recent, stall{from: from, to: now})
		d.count.Add(1) // before due, as CountAt reads them in the other order
	}
	d.due.Store(int64(now.Sub(d.created) + d.every))
}

func (d *Detector) hasStalledUntil(now time.Time) bool {
	due := time.Duration(d.due.Load())
	overdue := now.Sub(d.created) - due
	return due != 0 && overdue > 0 && d.isStall(overdue)
}

// Count returns the number of stalls so far. It takes a lock only after a stall.
func (d *Detector) Count() uint64 { return d.CountAt(time.Now()) }

// CountAt is like Count, for a caller that has read the clock.
func (d *Detector) CountAt(now time.Time) uint64 {
	if d.hasStalledUntil(now) {
		return d.Beat()
	}
	return d.count.Load()
}

// CountUntil returns the number of stalls so far, without the last one if that has ended after the given time.
func (d *Detector) CountUntil(until time.Time) uint64 {
	if d.Count() == 0 {
		return 0
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.endsAfterLocked(until) {
		return d.count.Load() - 1
	}
	return d.count.Load()
}

// AnySince reports whether a stall has ended after the given time.
func (d *Detector) AnySince(began time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.beatLocked()
	return d.endsAfterLocked(began)
}

func (d *Detector) endsAfterLocked(at time.Time) bool {
	return len(d.recent) > 0 && d.recent[len(d.recent)-1].to.After(at)
}

// Earliest returns when input was sent at the earliest that seems to have been sent at the given time. Input that is read within
// margin after a stall can have been sent at its beginning.
func (d *Detector) Earliest(seems time.Time, margin time.Duration) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.beatLocked()
	for _, s := range d.recent {
		if seems.After(s.from) && seems.Before(s.to.Add(margin)) {
			return s.from
		}
	}
	return seems
}
