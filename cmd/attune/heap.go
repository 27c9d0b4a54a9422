package main

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/attunekv/attune/controller"
	"github.com/attunekv/attune/internal/limits"
)

// The garbage collector's memory limit is set slightly above the memory that the settings allow. If more is in
// use, as during a state transfer, a fixed limit would make the collector run continuously and free nothing. So the
// limit is checked after each collection, and raised if necessary, as far as the container allows.
//
// Far below the limit, the runtime would let the heap grow to twice its live size. But most of a cache consists
// of values, which a collection need not scan. So the allowed garbage depends on the cost of a collection
// instead.

// heap holds the bounds of the garbage collector's memory limit.
var heap struct {
	watch sync.Once

	mu           sync.Mutex
	wanted, most int64        // the limit that the settings ask for, and the highest that the container allows
	clients      func() int64 // returns the number of client connections; nil until the controller is open
	nextStep     *time.Timer  // continues to lower the limit; may be nil
}

// clientMemory is the memory that the sizing formula allows for each client connection, in bytes.
const clientMemory = 8 << 10

// countClients makes the garbage collector's memory limit grow with the client connections of node.
func countClients(node *controller.Node) {
	heap.mu.Lock()
	defer heap.mu.Unlock()
	heap.clients = node.Clients
}

// limitHeap tells the garbage collector how much memory the process may use, unless GOMEMLIMIT does.
func (s *settings) limitHeap() {
	if os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	container, unlimited := limits.Memory(), s.Config
	unlimited.MemoryLimit = 0
	heap.mu.Lock()
	heap.wanted, heap.most = s.HeapLimit(container), unlimited.HeapLimit(container)
	heap.mu.Unlock()
	adjustHeapLimit()
	heap.watch.Do(adjustAfterCollection)
}

// adjustAfterCollection arranges for adjustHeapLimit to run after every garbage collection. The cleanup of an
// unreachable object runs after the next collection, and registers itself again.
func adjustAfterCollection() {
	runtime.AddCleanup(new(*byte), func(struct{}) {
		adjustHeapLimit()
		adjustAfterCollection()
	}, struct{}{})
}

// adjustHeapLimit sets the runtime's memory limit and, unless GOGC is set, its GC percentage from the current
// use of the heap.
func adjustHeapLimit() {
	heap.mu.Lock()
	defer heap.mu.Unlock()
	use := readHeapUse()
	if heap.clients != nil {
		use.clients = heap.clients()
	}
	target := use.limit(heap.wanted, heap.most)
	next := use.towards(target, min(debug.SetMemoryLimit(-1), heap.most))
	debug.SetMemoryLimit(next)
	if heap.nextStep != nil {
		heap.nextStep.Stop()
	}
	if next > target {
		heap.nextStep = time.AfterFunc(releaseEvery, adjustHeapLimit)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(use.growthPercent())
	}
}

// heapUse is the use of the heap as of the last collection. Sizes are in bytes.
type heapUse struct {
	live     int64
	scanned  int64 // scannable bytes of live objects, stacks and variables: the work of a collection
	overhead int64 // memory that counts against the limit, other than objects and free memory
	resident int64 // all memory that counts against the limit, at present
	clients  int64 // the number of client connections
}

func readHeapUse() heapUse {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}, {Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/free:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	bytes := func(i int) int64 { return int64(min(samples[i].Value.Uint64(), math.MaxInt64)) }
	resident := bytes(2) - bytes(5)
	return heapUse{live: bytes(0), scanned: bytes(1), overhead: resident - bytes(3) - bytes(4), resident: resident}
}

// limit returns the memory limit to set. That is wanted and the allowance of the clients, or more if that leaves too
// little space for garbage, but never more than most.
func (u heapUse) limit(wanted, most int64) int64 {
	// The first term covers the 3 % of its limit that the runtime keeps free. The other terms bound the CPU
	// time that collections take per allocated byte.
	garbage := u.live/32 + u.scanned/4 + 7<<20
	allowed := wanted + min(u.clients*clientMemory, most-wanted) // wanted may be the largest int64
	return min(max(allowed, u.live+u.overhead+garbage), most)
}

// The next allocation returns all free memory above the limit to the system, and may stop the process meanwhile. So the
// limit falls by at most releaseStep bytes below the resident memory, every releaseEvery.
const (
	releaseStep  = 4 << 20
	releaseEvery = 50 * time.Millisecond
)

// towards returns the next memory limit on the way from current to target.
func (u heapUse) towards(target, current int64) int64 {
	return max(target, min(current, u.resident-releaseStep))
}

// growthPercent returns by how much the heap may grow until the next collection, as GOGC does.
func (u heapUse) growthPercent() int {
	// The runtime takes a smaller heap for one of leastHeap. Without leastGarbage, a proxy with a small heap would collect
	// after every few large values.
	const leastHeap, leastGarbage = 4 << 20, 32 << 20
	garbage := min(u.live/16+4*u.scanned+leastGarbage, max(u.live, leastGarbage))
	return int(garbage * 100 / max(u.live, leastHeap))
}
