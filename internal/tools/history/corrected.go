package history

import (
	"slices"
	"time"
)

// A conditional write may miss a concurrent set or delete, and get the newer version. Its owner then repeats the set or
// delete above that version, and the set keeps its cas value. So the place of such a set or delete in the order of its
// key does not follow from the versions that clients see. SomeOrder checks where it ends up.

// CorrectionDelay is the longest time for which a connected owner puts off such a correction.
const CorrectionDelay = 5 * time.Second

// putsConditionally reports whether e may have written a value that depends on the item.
func (e *Event) putsConditionally() bool { return e.puts() && e.Op.Kind != Set }

// mayBeRepeated reports whether event i is a set or delete that a conditional write, called by a time, may have missed.
// All events must have been visited.
func (w *graph) mayBeRepeated(i int, until int64) bool {
	op := w.h[i].Op
	if op.Kind != Set && op.Kind != Delete {
		return false
	}
	log := w.logs[op.Key]
	return slices.ContainsFunc(log.conditional, func(c int) bool {
		older := w.version[c] != 0 && w.version[c] < w.version[i]
		concurrent := !w.dependsOn(c, i) && !w.dependsOn(i, c)
		// A delete never removes an item that was added after it, unless a repeated set has replaced that.
		stays := w.h[c].Op.Kind == Add && !log.hasSets
		return w.h[c].Call <= until && concurrent && !older && !stays
	})
}

// readsRepeated reports whether event i, a hit or a cas, may have met a set that was repeated.
func (w *graph) readsRepeated(i int) bool {
	return len(w.from[i]) == 1 && w.mayBeRepeated(w.from[i][0], w.h[i].Return)
}

// oldRead is an event that has met an older version than it should, unless that was repeated.
type oldRead struct {
	what         string
	known, event int
}
