package policy

import (
	"slices"
	"sync"
	"sync/atomic"
)

const (
	// marksPerTurnover is how many marks are set while as much is written as the cache holds.
	marksPerTurnover = 32
	// maxMarks reach back for more than the least age, also in a cache that grows.
	maxMarks = 2 * marksPerTurnover
)

// history records when bytes were written to a cache. The zero value knows of no writes. Its methods may be called
// concurrently.
type history struct {
	written atomic.Int64 // bytes, in total
	due     atomic.Int64 // the value of written at which the next mark is set

	mu    sync.Mutex
	marks []mark // the oldest is first
}

// mark is the value of history.written at a time.
type mark struct {
	at      uint64
	written int64
}

// Add counts written bytes, and reports whether the caller has to call Mark.
func (h *history) Add(bytes int64) (due bool) { return h.written.Add(bytes) >= h.due.Load() }

// Mark records the time of the writes so far, for a cache that holds the given bytes.
func (h *history) Mark(now uint64, held int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	written := h.written.Load()
	if written < h.due.Load() {
		return // a concurrent write has set the mark
	}
	h.due.Store(written + held/marksPerTurnover)
	surplus := max(len(h.marks)+1-maxMarks, 0)
	h.marks = append(slices.Delete(h.marks, 0, surplus), mark{now, written})
}

// Cutoff returns the latest known time since which half of held bytes have been written. If the history is too
// short for that, all items are young.
func (h *history) Cutoff(held int64) Cutoff {
	h.mu.Lock()
	defer h.mu.Unlock()
	written := h.written.Load()
	if next := written + held/marksPerTurnover; next < h.due.Load() {
		h.due.Store(next) // the cache has shrunk
	}
	for _, m := range slices.Backward(h.marks) {
		if written-m.written >= held/2 {
			return Cutoff(m.at)
		}
	}
	return 0
}

// Forget drops the times of all writes so far.
func (h *history) Forget() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.marks = h.marks[:0]
	h.due.Store(0)
}

// Span is how much has been written since a time. It is the form in which a history is passed to a peer.
type Span struct {
	Since     uint64
	Turnovers float64 // in relation to the bytes that the cache holds, as backends count bytes differently
}

// Spans returns the history of a cache that holds the given bytes, the shortest span first.
func (h *history) Spans(held int64) (spans []Span) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, m := range slices.Backward(h.marks) {
		spans = append(spans, Span{m.at, float64(h.written.Load()-m.written) / float64(max(held, 1))})
	}
	return spans
}

// Extend adds a span of another replica of the same items, if it reaches further back than h does.
func (h *history) Extend(s Span, held int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	reachesFurther := len(h.marks) == 0 || s.Since < h.marks[0].at
	if reachesFurther && len(h.marks) < maxMarks {
		h.marks = slices.Insert(h.marks, 0, mark{s.Since, h.written.Load() - int64(s.Turnovers*float64(held))})
	}
}
