// Package diskspace judges whether the disks of a controller can be written. A disk is full if it has less free space than
// a reserve, so that writes can be rejected in time, instead of failing halfway. It is stalled while a write to it is
// overdue, because it hangs or has no space at all. It is slow while its writes end, but take long.
package diskspace

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/attunekv/attune/internal/report/failure"
)

const (
	// Reserve is the minimum of free space in bytes. Writes that were accepted before the
	// shortage was detected must still fit.
	Reserve = 128 << 20
	// checkInterval is how often the free space is checked.
	checkInterval = 500 * time.Millisecond
)

// ErrFull is wrapped by [Watch.Err] if there is too little space.
var ErrFull = failure.DiskFull

// Watch monitors some directories; a nil Watch monitors none. Its methods may be called concurrently.
type Watch struct {
	Simulation Simulation // nil for real disks; set before the first use
	// SlowAfter returns how long a write may take on a disk that is not slow. It is set before the first use; nil is no limit.
	SlowAfter func() time.Duration

	parent  *Watch                  // that has made this one by WithReserve, or nil
	refused atomic.Pointer[refusal] // the last one
	dirs    []Reserved
	report  func(err error) // only check calls it
	full    atomic.Pointer[error]
	stalled atomic.Pointer[error]
	writes  writes
	speed   speed
	stop    chan struct{}
	once    sync.Once
	running sync.WaitGroup
}

// Reserved is a directory, and the number of bytes that must stay free on its file system.
type Reserved struct {
	Dir     string
	Reserve uint64
}

// Start makes a zero Watch monitor existing directories, the first of which has the logs. report is called when Err becomes an error, and when it is nil
// again. The caller closes the Watch.
func (w *Watch) Start(report func(err error), dirs ...Reserved) {
	w.dirs, w.report, w.stop = dirs, report, make(chan struct{})
	w.check()
	w.every(w.check)
}

// WithReserve returns a new Watch for the free space of one directory on the disks of w. The caller closes it.
func (w *Watch) WithReserve(dir Reserved) *Watch {
	other := &Watch{parent: w}
	if w != nil {
		other.Simulation = w.Simulation
	}
	other.Start(func(error) {}, dir)
	return other
}

// Err returns an [ErrFull] with the directory that has too little space, and what to do about
// it; nil if all have enough. It costs one atomic load.
func (w *Watch) Err() error {
	if w == nil {
		return nil
	}
	if err := w.full.Load(); err != nil {
		return *err
	}
	return nil
}

// Disk has the space on the file system of a directory, in bytes.
type Disk struct {
	Dir         string
	Free, Total uint64
	Reserve     uint64 // Err returns an error while Free is below Reserve
}

// Disks checks all directories now. File systems that do not report their space are omitted.
func (w *Watch) Disks() (all []Disk) {
	if w == nil {
		return nil
	}
	for _, d := range w.dirs {
		if free, total, known := w.usage(d.Dir); known {
			all = append(all, Disk{Dir: d.Dir, Free: free, Total: total, Reserve: d.Reserve})
		}
	}
	return all
}

// Free returns the free bytes on the file system of dir, if that reports them.
func Free(dir string) (bytes uint64, known bool) {
	bytes, _, known = new(Watch).usage(dir)
	return bytes, known
}

// Close stops the checks.
func (w *Watch) Close() {
	if w == nil || w.stop == nil {
		return
	}
	w.once.Do(func() { close(w.stop) })
	w.running.Wait()
}

// every starts a goroutine that calls fn at each checkInterval, until Close.
func (w *Watch) every(fn func()) {
	w.running.Go(func() {
		tick := time.NewTicker(checkInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				fn()
			case <-w.stop:
				return
			}
		}
	})
}

// check updates Err.
func (w *Watch) check() {
	if err := w.shortage(); err != nil {
		if w.full.Swap(&err) == nil {
			w.report(err)
		}
	} else if w.full.Swap(nil) != nil {
		w.report(nil)
	}
}

// shortage returns why a disk is full, or nil.
func (w *Watch) shortage() error {
	for _, d := range w.Disks() {
		if d.Free < d.Reserve {
			return fmt.Errorf("%w: %s has %s left, and writes need %s: make room there", ErrFull, d.Dir,
				humanize.IBytes(d.Free), humanize.IBytes(d.Reserve))
		}
		if lacksInodes(d.Dir) {
			return fmt.Errorf("%w: %s has too few inodes left: remove files there", ErrFull, d.Dir)
		}
	}
	if r := w.refused.Load(); r != nil && time.Since(r.at) < refusalLasts {
		return r.err
	}
	return nil
}
