package history

import "slices"

// Eviction returns the event for the eviction of a version, which a test has seen inside a controller. It is a delete of
// unknown outcome that removes no newer version. session must be unique in the history.
//
// It may remove older versions: its tombstone replaces them at a replica that lags, and a copy or a correction has a
// newer version than the cas value that clients see.
func Eviction(session int, key string, version uint64, at int64) Event {
	return Event{Client: session, Session: session, Op: Op{Kind: Delete, Key: key, Compare: version}, Call: at, Return: Forever}
}

// evicts reports whether o is that of an [Eviction].
func (o Op) evicts() bool { return o.Kind == Delete && o.Compare != 0 }

// evictions returns those of h.
func (h History) evictions() History {
	return slices.DeleteFunc(slices.Clone(h), func(e Event) bool { return !e.Op.evicts() })
}

// mayHaveEvicted reports whether one of some evictions may have removed, by a time, the item that an event wrote or read.
func mayHaveEvicted(evictions History, item *Event, by int64) bool {
	return slices.ContainsFunc(evictions, func(e Event) bool {
		if e.Op.Key != item.Op.Key || e.Call > by {
			return false
		}
		if item.Out.Version == 0 {
			return item.Call <= e.Call
		}
		return item.Out.Version <= e.Op.Compare
	})
}

// outlives reports whether a write, whose version may be unknown, is certainly newer than an eviction.
func (w *graph) outlives(write int, eviction *Event) bool {
	if w.version[write] != 0 {
		return w.version[write] > eviction.Op.Compare
	}
	return w.newestBefore[write] >= eviction.Op.Compare || w.h[write].Call > eviction.Call+w.skew()
}
