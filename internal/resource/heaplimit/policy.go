package heaplimit

import (
	"math"
	"runtime/metrics"
	"time"
)

// clientMemory is the memory that the sizing formula allows for each client connection, in bytes.
const clientMemory = 8 << 10

// The limit leaves at least this room for garbage. The first term covers the 3 % of its limit that the runtime keeps
// free. The others bound the CPU time that collections take for each allocated byte.
const (
	livePerRoom    = 32 // live bytes for each byte of room
	scannedPerRoom = 4  // scanned bytes for each byte of room
	baseRoom       = 7 << 20
)

// The runtime's share leaves a large heap only some megabytes of that room, though marking the pages of 20 million items
// takes a fifth of a second. So a limit that must exceed the wanted one does so by twice as much, up to a byte for
// livePerExtra live bytes.
const livePerExtra = 50

// Far below the limit, the heap grows by this much garbage between two collections. Without baseGarbage, a proxy with a
// small heap would collect after every few large values.
const (
	livePerGarbage    = 16 // live bytes for each byte of garbage
	garbagePerScanned = 4  // bytes of garbage for each scanned byte
	baseGarbage       = 32 << 20
)

// leastHeap is the size that the runtime assumes for any smaller heap, in bytes.
const leastHeap = 4 << 20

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
	room := u.live/livePerRoom + u.scanned/scannedPerRoom + baseRoom
	allowed := wanted + min(u.clients*clientMemory, most-wanted) // wanted may be the largest int64
	excess := max(u.live+u.overhead+room-allowed, 0)
	return min(allowed+excess+min(excess, u.live/livePerExtra), most)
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
	garbage := u.live/livePerGarbage + u.scanned*garbagePerScanned + baseGarbage
	garbage = min(garbage, max(u.live, baseGarbage)) // a large heap at most doubles
	return int(garbage * 100 / max(u.live, leastHeap))
}
