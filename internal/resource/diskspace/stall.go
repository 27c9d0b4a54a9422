package diskspace

import (
	"fmt"
	"os"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/report/failure"
)

// How long a write may take before its disk counts as stalled.
const (
	// Awaited is for writes that clients wait for. Peers take as long to detect a dead controller.
	Awaited = 3 * time.Second
	// Background is for large files, whose sync takes seconds on a disk that is merely busy.
	Background = 20 * time.Second
)

// writes are the writes in progress. Their age is counted in ticks and not by a clock, as the time for which this
// process was suspended says nothing about the disk.
type writes struct {
	mu      sync.Mutex // guards the rest
	ticks   int64
	pending map[Write]int
}

// Write is a write in progress.
type Write struct {
	of  *writes
	dir string
	due int64 // the tick at which it is overdue
}

// Begin records the start of a write to dir that may take up to limit. The caller calls End.
func (w *Watch) Begin(dir string, limit time.Duration) Write {
	if w == nil {
		return Write{}
	}
	all := &w.writes
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.pending == nil {
		all.pending = make(map[Write]int)
	}
	write := Write{all, dir, all.ticks + int64(limit/checkInterval)}
	all.pending[write]++
	return write
}

// End records that the write has returned.
func (write Write) End() {
	all := write.of
	if all == nil {
		return
	}
	all.mu.Lock()
	defer all.mu.Unlock()
	all.pending[write]--
	if all.pending[write] == 0 {
		delete(all.pending, write)
	}
}

// tick ages the writes, and returns the directory of an overdue one, or "".
func (all *writes) tick() (overdue string) {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.ticks++
	for write := range all.pending {
		if write.due <= all.ticks && (overdue == "" || write.dir < overdue) {
			overdue = write.dir
		}
	}
	return overdue
}

// Stalled returns why nothing can be written, not even a delete, or nil. It costs one atomic load.
func (w *Watch) Stalled() error {
	if w == nil {
		return nil
	}
	if err := w.stalled.Load(); err != nil {
		return *err
	}
	return nil
}

// stallWarning is how long before a stall Stalling reports it. That is enough time to tell the peers.
const stallWarning = 1500 * time.Millisecond

// Stalling reports whether a write is overdue, or soon will be.
func (w *Watch) Stalling() bool {
	if w == nil {
		return false
	}
	all := &w.writes
	all.mu.Lock()
	defer all.mu.Unlock()
	for write := range all.pending {
		if write.due <= all.ticks+int64(stallWarning/checkInterval) {
			return true
		}
	}
	return false
}

// DetectStalls makes a started Watch update Stalled and Slow.
func (w *Watch) DetectStalls() {
	w.every(w.probe)
	w.every(w.probeSpeed)
	w.every(w.checkWrites)
}

// probe finds a frozen file system while nothing else writes to it. Setting a time needs neither space nor a sync.
func (w *Watch) probe() {
	for _, d := range w.dirs {
		write := w.Begin(d.Dir, Awaited)
		_ = w.SimulateWrite()
		_ = os.Chtimes(d.Dir, time.Now(), time.Time{}) // only the duration matters
		write.End()
	}
}

func (w *Watch) checkWrites() {
	dir := w.writes.tick()
	if dir == "" {
		w.stalled.Store(nil)
		return
	}
	err := w.full.Load()
	if err == nil {
		err = new(fmt.Errorf("%w: a write to %s has not ended for seconds: check its file system and its device", failure.DiskHangs, dir))
	}
	w.stalled.Store(err)
}
