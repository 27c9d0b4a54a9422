// Package heaplimit tells the garbage collector when to run.
//
// The collector's memory limit is set slightly above the memory that the settings allow. If more is in use, as during
// a state transfer, a fixed limit would make the collector run continuously and free nothing. So a [Governor] checks
// the limit after each collection, and raises it if necessary, as far as the container allows.
//
// Far below the limit, the runtime would let the heap grow to twice its live size. But most of a cache consists of
// values, which a collection need not scan. So the allowed garbage depends on the cost of a collection instead.
package heaplimit

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
	"time"
)

// Bounds are the bounds of the collector's memory limit, in bytes. The largest int64 means none.
type Bounds struct {
	Wanted int64 // the limit that the settings ask for; at most Most
	Most   int64 // the highest limit that the container allows
}

// Governor adjusts the garbage collector, so a process runs at most one. Its methods may be called concurrently.
type Governor struct {
	mu       sync.Mutex // guards the rest
	running  bool
	bounds   Bounds
	clients  func() int64 // returns the number of client connections; may be nil
	nextStep *time.Timer  // continues to lower the limit; may be nil
}

// Start returns a Governor that runs until Stop. It does nothing if the variable GOMEMLIMIT is set, and leaves the
// growth of the heap alone if GOGC is set.
func Start(bounds Bounds) *Governor {
	g := &Governor{bounds: bounds, running: os.Getenv("GOMEMLIMIT") == ""}
	g.followCollections()
	return g
}

// SetBounds applies other bounds.
func (g *Governor) SetBounds(bounds Bounds) {
	g.mu.Lock()
	g.bounds = bounds
	g.mu.Unlock()
	g.adjust()
}

// CountClients makes the limit grow with the number of client connections, which clients returns.
func (g *Governor) CountClients(clients func() int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.clients = clients
}

// Stop ends the adjustments. The collector keeps its last settings.
func (g *Governor) Stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.running = false
}

// followCollections calls adjust now, and after every collection until Stop. The cleanup of an unreachable object runs
// after the next collection.
func (g *Governor) followCollections() {
	if running := g.adjust(); running {
		runtime.AddCleanup(new(*byte), (*Governor).followCollections, g)
	}
}

// adjust sets the collector's memory limit and percentage from the current use of the heap, if g is running.
func (g *Governor) adjust() (running bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.running {
		return false
	}
	use := readHeapUse()
	if g.clients != nil {
		use.clients = g.clients()
	}
	target := use.limit(g.bounds.Wanted, g.bounds.Most)
	next := use.towards(target, min(debug.SetMemoryLimit(-1), g.bounds.Most))
	debug.SetMemoryLimit(next)
	if g.nextStep != nil {
		g.nextStep.Stop()
	}
	if next > target {
		g.nextStep = time.AfterFunc(releaseEvery, func() { g.adjust() })
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(use.growthPercent())
	}
	return true
}
