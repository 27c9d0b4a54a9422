package history

import (
	"slices"
	"sort"
)

// A client does not learn which removal a miss has read. So a miss is right if any removal of its key can be newer than
// all writes on which the miss depends. This file searches for such a removal.

// absent is an event that found no item.
type absent struct {
	event int
	key   string
}

// explain returns an error if no event can have removed the missing item.
func (w *graph) explain(a absent) error {
	var writes []int
	p := w.summary(a.event, a.key, func(write int) { writes = append(writes, write) })
	if p.newest < 0 && len(writes) == 0 {
		return nil
	}
	if w.removed(a.key, w.shown(p), writes, w.h[a.event].Return, func(removal int) bool { return removal != a.event && !w.dependsOn(removal, a.event) }) {
		return nil
	}
	culprit := p.newest
	if culprit < 0 {
		culprit = writes[0]
	}
	return w.violation("a miss of an item it depends on, which no command can have removed", culprit, a.event)
}

// removed reports whether there is a removal of key, called before until, for which fits is
// true, and which can be newer than the version newest and than writes.
func (w *graph) removed(key string, newest uint64, writes []int, until int64, fits func(removal int) bool) bool {
	log := w.logs[key]
	if log.highs == nil {
		slices.Sort(log.removals) // as h is in the order of calls
		log.highs = w.highs(key)
	}
	n := sort.Search(len(log.removals), func(n int) bool { return w.h[log.removals[n]].Call > until })
	known := func(write int) bool { return w.upTo(write, newest) || slices.Contains(writes, write) }
	for n--; n >= 0; n-- {
		removal := log.removals[n]
		if !fits(removal) {
			continue
		}
		if w.mayBeNewest(removal, log.highs[n], newest, writes) || w.mayBeRepeated(removal, until, known) {
			return true
		}
	}
	return false
}

// mayBeNewest reports whether a removal, whose version is below high, can be newer than the version newest and than writes.
func (w *graph) mayBeNewest(removal int, high, newest uint64, writes []int) bool {
	if e := &w.h[removal]; e.Op.evicts() {
		return e.Op.Compare >= newest && !slices.ContainsFunc(writes, func(write int) bool { return w.outlives(write, e) })
	}
	return high > newest && !slices.ContainsFunc(writes, func(write int) bool { return w.dependsOn(write, removal) })
}

// highs returns upper bounds for the versions of the removals of key: each is below the version
// of any event that depends on it. On a connection the first such event has the lowest version,
// or walk would have failed.
func (w *graph) highs(key string) []uint64 {
	sessions := make(map[int][]int)
	for _, i := range w.of[key] {
		if w.version[i] != 0 && !w.readsMissed(i) {
			sessions[w.session[i]] = append(sessions[w.session[i]], i)
		}
	}
	removals := w.logs[key].removals
	highs := make([]uint64, len(removals))
	for n, removal := range removals {
		highs[n] = never
		for _, events := range sessions {
			if k := sort.Search(len(events), func(k int) bool { return w.dependsOn(events[k], removal) }); k < len(events) {
				highs[n] = min(highs[n], w.version[events[k]])
			}
		}
	}
	return highs
}
