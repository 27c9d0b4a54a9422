package history

import (
	"cmp"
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

// DefaultSkew is how far versions can be apart with the default settings: one clock may be ahead by max-skew and another
// behind, and a command of unknown outcome adds its op-timeout.
const DefaultSkew = 11 * time.Second

func (w *graph) skew() int64 { return int64(cmp.Or(w.rules.Skew, DefaultSkew)) }

// blind reports whether e is the set or delete of a client.
func (e *Event) blind() bool { return e.Op.Kind == Set || (e.Op.Kind == Delete && !e.Op.evicts()) }

// precedes reports whether write i certainly has an older version than write j of the same key.
func (w *graph) precedes(i, j int) bool {
	if w.version[i] != 0 && w.version[j] != 0 {
		return w.version[i] < w.version[j]
	}
	return w.knownTo(j)(i) || w.doneBy(i) < w.h[j].Call-w.skew()
}

// doneBy returns the time after which write i is not executed any more, or Forever.
func (w *graph) doneBy(i int) int64 {
	if w.h[i].Out.Status == Unknown && w.rules.DoneBy != nil {
		return w.rules.DoneBy(w.h[i])
	}
	return w.h[i].Return
}

// arrivedBefore reports whether write i has had the time to reach the owner that executed write c. The bound is far
// above [ReplicationDelay]: it is how long owners themselves wait for the updates of a slow peer.
func (w *graph) arrivedBefore(i, c int) bool {
	old := w.doneBy(i) < w.h[c].Call-int64(CorrectionDelay)-w.skew()
	return old && w.rules.connected(w.h[i].Op.Key, w.h[i].Call, w.doneBy(c))
}

func (r Rules) connected(key string, from, to int64) bool {
	return r.Connected != nil && r.Connected(key, from, to)
}

// mayBeMissed reports whether event i is a set or delete that a conditional write, called by a time, may have missed.
// All events must have been visited.
func (w *graph) mayBeMissed(i int, until int64) bool {
	if !w.h[i].blind() {
		return false
	}
	log := w.logs[w.h[i].Op.Key]
	return slices.ContainsFunc(log.conditional, func(c int) bool {
		// A delete never removes an item that was added after it, unless a repeated set has replaced that.
		stays := w.h[c].Op.Kind == Add && !log.hasSets
		if w.h[c].Call > until || stays {
			return false
		}
		return !w.precedes(c, i) && !w.knownTo(c)(i) && !w.arrivedBefore(i, c)
	})
}

// mayBeRepeated reports whether event i may have taken effect again by a time, and after all writes for which known is
// true. It is repeated just above a conditional write, so it passes no later set or delete unless that was missed, too.
func (w *graph) mayBeRepeated(i int, until int64, known func(write int) bool) bool {
	stands := func(later int) bool {
		return w.h[later].blind() && w.precedes(i, later) && known(later) && !w.mayBeMissed(later, until)
	}
	return w.mayBeMissed(i, until) && !slices.ContainsFunc(w.of[w.h[i].Op.Key], stands)
}

// readsMissed reports whether event i, a hit or a cas, has met a set that may have been missed.
func (w *graph) readsMissed(i int) bool {
	return len(w.from[i]) == 1 && w.mayBeMissed(w.from[i][0], w.h[i].Return)
}

// readsRepeated reports whether event i, a hit or a cas, may have met a set that was repeated after the known writes.
func (w *graph) readsRepeated(i int, known func(write int) bool) bool {
	return len(w.from[i]) == 1 && w.mayBeRepeated(w.from[i][0], w.h[i].Return, known)
}

// knownTo returns a test for the writes of its key that event i must not go behind.
func (w *graph) knownTo(i int) func(write int) bool {
	return func(write int) bool { return w.dependsOn(i, write) || w.upTo(write, w.newestBefore[i]) }
}

// upTo reports whether the version of event i is known, and not above a version.
func (w *graph) upTo(i int, version uint64) bool { return w.version[i] != 0 && w.version[i] <= version }

// oldRead is an event that has met an older version than it should, unless that was repeated.
type oldRead struct {
	what         string
	known, event int
}
