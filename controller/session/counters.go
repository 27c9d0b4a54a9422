package session

import (
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/controller/telemetry"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/protocol"
)

// Counter identifies a statistic that sessions count.
type Counter uint8

// The counters of the `stats` command. [Counter.String] returns the names that `stats` uses.
const (
	CmdGet Counter = iota
	CmdSet
	CmdFlush
	CmdTouch
	CmdMeta
	GetHits
	GetMisses
	GetExpired
	DeleteMisses
	DeleteHits
	IncrMisses
	IncrHits
	DecrMisses
	DecrHits
	CASMisses
	CASHits
	CASBadval
	TouchHits
	TouchMisses
	StoreTooLarge
	StoreNoMemory
	BackendErrors
	FailedAsMiss
	BytesRead
	BytesWritten
	numCounters
)

// String returns the name of the counter in `stats`.
func (c Counter) String() string { return counterNames[c] }

// counterNames are the names of `stats`, in memcached's order.
var counterNames = [numCounters]string{
	"cmd_get", "cmd_set", "cmd_flush", "cmd_touch", "cmd_meta",
	"get_hits", "get_misses", "get_expired", "delete_misses", "delete_hits",
	"incr_misses", "incr_hits", "decr_misses", "decr_hits",
	"cas_misses", "cas_hits", "cas_badval", "touch_hits", "touch_misses",
	"store_too_large", "store_no_memory", "backend_errors", "failed_as_miss", "bytes_read", "bytes_written",
}

// class groups verbs for the latency histograms.
type class uint8

const (
	classGet class = iota
	classStore
	classDelete
	classArithmetic
	classTouch
	classFlush
	numClasses
)

var classNames = [numClasses]string{"get", "store", "delete", "arithmetic", "touch", "flush"}

func classOf(op *attune.Op) class {
	switch op.Verb {
	case attune.Get:
		if op.Mode.Has(attune.Retime) {
			return classTouch
		}
		return classGet
	case attune.Delete:
		return classDelete
	case attune.Incr, attune.Decr:
		return classArithmetic
	case attune.Touch:
		return classTouch
	case attune.Flush:
		return classFlush
	}
	return classStore
}

// Stripe is one stripe of a controller's counters. Sessions are spread over stripes so that cores
// do not compete for cache lines; readers sum the stripes.
type Stripe struct {
	n       [numCounters]atomic.Uint64
	latency [numClasses]struct {
		buckets [kvadapter.LatencyBuckets]atomic.Uint64 // with the bucket bounds of telemetry.Latencies
		sum     atomic.Uint64                           // nanoseconds
	}
	// The padding keeps neighbouring stripes off each other's cache lines.
	_ [64]byte
}

// Add adds n to a counter. Any goroutine may call it.
func (s *Stripe) Add(c Counter, n int) { s.n[c].Add(uint64(n)) }

// stripes are all counters of a controller.
type stripes [NumStripes]Stripe

// NumStripes is the number of stripes. It gives each event loop its own, up to that many cores.
const NumStripes = 64

// latency adds up one class's histogram over the stripes.
func (all *stripes) latency(c class) (buckets telemetry.Latencies, sum time.Duration) {
	for i := range all {
		h := &all[i].latency[c]
		for b := range buckets {
			buckets[b] += h.buckets[b].Load()
		}
		sum += time.Duration(h.sum.Load())
	}
	return buckets, sum
}

// total returns the sum of a counter over the stripes.
func (all *stripes) total(c Counter) (sum uint64) {
	for i := range all {
		sum += all[i].n[c].Load()
	}
	return sum
}

// tally holds the counts that a session has not yet added to its stripe. It needs no atomic
// operations: a pipeline of commands costs a stripe a few additions.
type tally struct {
	n       [numCounters]uint32
	dirty   uint32 // a bit per counter
	classes [numClasses]uint32
}

func (t *tally) add(c Counter, n int) {
	t.n[c] += uint32(n)
	t.dirty |= 1 << c
}

// commands returns the number of operations in the tally.
func (t *tally) commands() (n int) {
	for _, of := range t.classes {
		n += int(of)
	}
	return n
}

// flush adds the tally to the stripe. Each of its operations is counted with the duration took.
func (t *tally) flush(c *Stripe, took time.Duration) {
	t.flushCounts(c)
	us := uint64(max(took, 0) / time.Microsecond)
	bucket := min(bits.Len64(us), kvadapter.LatencyBuckets-1)
	for i, n := range t.classes {
		if n > 0 {
			c.latency[i].buckets[bucket].Add(uint64(n))
			c.latency[i].sum.Add(uint64(n) * uint64(took))
			t.classes[i] = 0
		}
	}
}

// flushCounts adds the tally to the stripe, except the latencies, which are unknown until the responses are written.
func (t *tally) flushCounts(c *Stripe) {
	for t.dirty != 0 {
		i := bits.TrailingZeros32(t.dirty)
		t.dirty &^= 1 << i
		c.n[i].Add(uint64(t.n[i]))
		t.n[i] = 0
	}
}

// op counts an executed operation as memcached does.
func (t *tally) op(r *protocol.Request, res *attune.Result) {
	op := &r.Op
	if r.TooLarge { // a rejected set; the Delete only removes the previous item
		t.classes[classStore]++
		t.add(StoreTooLarge, 1)
		return
	}
	t.classes[classOf(op)]++
	if r.Meta() {
		t.add(CmdMeta, 1)
	}
	switch res.Status {
	case attune.Failed:
		t.add(BackendErrors, 1)
	case attune.TooLarge:
		t.add(StoreTooLarge, 1)
	case attune.OutOfMemory:
		t.add(StoreNoMemory, 1)
	}
	switch op.Verb {
	case attune.Get:
		hit := res.Status == attune.Hit
		switch {
		case r.Debug(): // not counted as a read
		case op.Mode.Has(attune.Retime) && (hit || !r.Meta()):
			// A get that sets the expiry counts as a touch, except that a miss of mg counts as a get miss.
			t.add(CmdTouch, 1)
			t.either(hit, TouchHits, TouchMisses)
		default:
			t.add(CmdGet, 1)
			t.either(hit, GetHits, GetMisses)
		}
	case attune.Touch:
		t.add(CmdTouch, 1)
		t.either(res.Status == attune.Touched, TouchHits, TouchMisses)
	case attune.Delete:
		if res.Status != attune.Deleted || !op.Mode.Has(attune.Invalidate) {
			t.either(res.Status == attune.Deleted, DeleteHits, DeleteMisses)
		}
	case attune.Incr:
		t.count(res, IncrHits, IncrMisses)
	case attune.Decr:
		t.count(res, DecrHits, DecrMisses)
	case attune.Flush:
		t.add(CmdFlush, 1)
	default:
		t.add(CmdSet, 1)
		if op.Mode.Has(attune.IfCAS) {
			switch res.Status {
			case attune.Stored:
				t.add(CASHits, 1)
			case attune.Exists:
				t.add(CASBadval, 1)
			case attune.NotFound:
				t.add(CASMisses, 1)
			}
		}
	}
}

func (t *tally) either(yes bool, hit, miss Counter) {
	if yes {
		t.add(hit, 1)
	} else {
		t.add(miss, 1)
	}
}

// count counts incr and decr: creating an item, or rejecting its value, is neither a hit nor a
// miss.
func (t *tally) count(res *attune.Result, hit, miss Counter) {
	switch {
	case res.Status == attune.NotFound:
		t.add(miss, 1)
	case res.Status == attune.Counted && !res.Absent:
		t.add(hit, 1)
	}
}
