package history

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// If a set, replace or delete fails at attune proxy, the proxy later removes the value of its key, unless that was written after the
// call of the command.

// failedToDiscard reports whether e is such a command.
func (e *Event) failedToDiscard() bool {
	discards := e.blind() || e.Op.Kind == Replace
	return discards && e.Out.Status == Unknown
}

// WithRemovals returns a history of clients of proxies, with an event like an [Eviction] for each removal that may have followed.
// It leaves out the failed writes for which notExecuted is true, so that these explain nothing else.
func (h History) WithRemovals(notExecuted func(Event) bool) (all History) {
	keys, session := h.perKey(), 0
	for _, e := range h {
		session = max(session, e.Session)
	}
	for _, e := range h {
		stays := !e.failedToDiscard() || !notExecuted(e)
		if stays {
			all = append(all, e)
		}
		explainsIt := stays && e.Op.Kind == Delete
		if !e.failedToDiscard() || explainsIt {
			continue
		}
		op, found := keys[e.Op.Key].removalBefore(e.Call)
		if found {
			session++
			// It is called first, so that it cannot take the value of e itself.
			all = append(all, Event{Client: session, Session: session, Op: op, Call: e.Call - 1, Return: Forever})
		}
	}
	return all
}

// removalBefore returns the removal of a value whose write was called before a time. h has the events of one key. found is false if
// there is no such write.
func (h History) removalBefore(at int64) (op Op, found bool) {
	op = Op{Kind: Delete, Key: h[0].Op.Key, Compare: 1, Owed: true}
	var writes History
	for _, e := range h {
		if e.puts() && e.Call < at {
			writes = append(writes, e)
		}
	}
	for _, e := range h {
		v := e.Out.Version
		switch {
		case v == 0:
		case e.Return < at:
			op.Compare, op.Oldest = max(op.Compare, v), max(op.Oldest, v)
		case v > op.Compare && writes.mayHaveWritten(&e):
			op.Compare = v
		}
	}
	return op, len(writes) > 0
}

// mayHaveWritten reports whether the version that e has read or written may be that of one of the writes h.
func (h History) mayHaveWritten(e *Event) bool {
	if slices.ContainsFunc(h, func(w Event) bool { return w.Out.Version == e.Out.Version }) {
		return true
	}
	if e.Out.Status != Hit {
		return false
	}
	makesIt := func(w Event) bool {
		countsUnseen := w.Out.Status == Unknown && (w.Op.Kind == Incr || w.Op.Kind == Decr)
		return w.Out.Version == 0 && (countsUnseen || w.makes(e.Out.Value))
	}
	return slices.ContainsFunc(h, makesIt) && h.hasWritersOf(e.Out.Value)
}

// hasWritersOf reports whether h has a command for each token of a value.
func (h History) hasWritersOf(value string) bool {
	lacks := func(token string) bool {
		return !slices.ContainsFunc(h, func(w Event) bool { return w.Op.Value == token })
	}
	return !slices.ContainsFunc(tokens(value), lacks)
}

// NoOldValue returns an error if a value outlives a write that was to discard it, and that has got an error from a proxy. It checks
// values that were acknowledged more than margin before the call of that write. They must be neither in the final survey, nor be
// read through the same proxy more than timeout after that call. It is for linearizable and sequential, where items may be evicted.
func NoOldValue(h History, final Survey, margin, timeout time.Duration) error {
	keys := h.perKey()
	for _, failed := range h {
		if !failed.failedToDiscard() || !strings.HasPrefix(failed.Out.Value, "SERVER_ERROR ") {
			continue
		}
		events := keys[failed.Op.Key]
		old := slices.DeleteFunc(slices.Clone(events), func(e Event) bool { return e.Return >= failed.Call-int64(margin) })
		isOld := func(out Outcome) bool {
			return out.Status == Hit && len(tokens(out.Value)) > 0 && old.hasWritersOf(out.Value)
		}
		for _, e := range events {
			if e.Node == failed.Node && e.Call > failed.Call+int64(timeout) && isOld(e.Out) {
				return fmt.Errorf("an old value is read after a failed write:\n%v\n%v", failed, e)
			}
		}
		out, _ := final.final(failed.Op.Key)
		if isOld(out) {
			return fmt.Errorf("an old value outlives a failed write:\n%v\nit is at the end: %v", failed, out)
		}
	}
	return nil
}
