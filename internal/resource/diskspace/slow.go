package diskspace

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"time"
)

const (
	// slowWrites is how many appends of one period must be slow. A single one may have met a checkpoint, or a pause.
	slowWrites = 3
	// A slow period lasts while slow writes take more than one part of the time for each fastParts of the others.
	fastParts = 2
	// maxExcess limits what a period remembers, in multiples of SlowAfter: a pause may have stretched one write to hours.
	maxExcess = 8
	// recoverAfter is for how long no write must be slow until the disk counts as fast again.
	recoverAfter = 10 * time.Second
	// idleAfter is the time without an append after which a slow disk is probed.
	idleAfter = 2 * time.Second
	// typicalOf is the number of recent writes whose median is typical.
	typicalOf = 5
)

// speed judges a disk by the share of the time that slow writes take.
type speed struct {
	mu       sync.Mutex    // guards the rest
	streak   int           // slow writes in this period, each of which began after the one before had ended
	excess   time.Duration // by how much they exceed their share of the time
	last     time.Time     // when the last write ended
	lastSlow time.Time     // when the last slow one did
	why      error         // nil while the disk is fast

	recent [typicalOf]time.Duration // how long the last writes took, newest first
}

// Measure records that a write to dir for which clients wait has just ended.
func (w *Watch) Measure(dir string, began time.Time) {
	if w == nil || w.SlowAfter == nil {
		return
	}
	s, took := &w.speed, time.Since(began)
	s.mu.Lock()
	defer s.mu.Unlock()
	limit, sinceLast := w.SlowAfter(), time.Since(s.last)
	s.last = began.Add(took)
	copy(s.recent[1:], s.recent[:])
	s.recent[0] = took
	switch {
	case took <= limit:
		s.excess = max(s.excess-min(sinceLast, limit)/fastParts, 0) // a long idle time says nothing about the disk
		if s.excess == 0 {
			s.streak = 0
		}
		if s.why != nil && s.last.Sub(s.lastSlow) > recoverAfter {
			s.why, s.streak, s.excess = nil, 0, 0
		}
	case !began.Before(s.lastSlow): // one delay holds up the writes of all shards, and counts once
		s.streak++
		s.excess = min(s.excess+took, maxExcess*limit)
		s.lastSlow = s.last
		if s.streak >= slowWrites {
			s.why = fmt.Errorf("the disk is slow: a write to %s takes %v", dir, took.Round(10*time.Millisecond))
		}
	}
}

// Slow returns an error while writes take longer than SlowAfter.
func (w *Watch) Slow() error {
	if w == nil {
		return nil
	}
	w.speed.mu.Lock()
	defer w.speed.mu.Unlock()
	return w.speed.why
}

// TypicalWrite returns the median duration of the last few writes for which clients wait, or 0 before there are enough.
func (w *Watch) TypicalWrite() time.Duration {
	if w == nil {
		return 0
	}
	w.speed.mu.Lock()
	recent := w.speed.recent
	w.speed.mu.Unlock()
	slices.Sort(recent[:])
	return recent[typicalOf/2]
}

// TooSlow reports whether the disk is slow, and a typical write exceeds SlowAfter by a third. Unlike Slow, it ends with the first
// few fast writes.
func (w *Watch) TooSlow() bool {
	return w.Slow() != nil && w.TypicalWrite() > w.SlowAfter()*4/3
}

// probeSpeed measures a slow disk to which nothing is written, so that its recovery is noticed. probe keeps changing the
// directory, so the sync has something to write.
func (w *Watch) probeSpeed() {
	w.speed.mu.Lock()
	due := w.speed.why != nil && time.Since(w.speed.last) > idleAfter
	w.speed.mu.Unlock()
	if !due {
		return
	}
	dir := w.dirs[0].Dir
	defer w.Measure(dir, time.Now())
	_ = w.SimulateWrite()
	if f, err := os.Open(dir); err == nil {
		_ = f.Sync() // only the duration matters
		f.Close()
	}
}
