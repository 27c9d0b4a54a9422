package history

import (
	"fmt"
	"time"
)

// ExpiringTTL is the time to live of the items of [Expiring], in seconds. It is the same for
// all, so the newer of two items expires later.
const ExpiringTTL = 2

// ExpiryRules are the required precision of expiry.
type ExpiryRules struct {
	// Slack is how much too early or too late an item may expire.
	Slack time.Duration
	// Excused reports whether a fault explains that e has found the item of a write too late, if e is a hit, or else has
	// missed it too early; nil means never.
	Excused func(write, e Event) bool
	// Shared: whatever one connection has seen, all others have seen too.
	Shared bool
}

// Expired returns an error if an item is returned after its expiry, or missing before it. It is
// for the workload Expiring, in which only an [Eviction] removes items otherwise. A write of unknown outcome
// has no known time, so its item is not checked.
func Expired(h History, r ExpiryRules) error {
	if err := sane(h); err != nil {
		return err
	}
	excused := func(write, e Event) bool { return r.Excused != nil && r.Excused(write, e) }
	evictions := h.evictions()
	type place struct {
		session int
		key     string
	}
	writers := make(map[string]Event) // by token
	for _, e := range h {
		if e.Op.Kind == Add {
			writers[e.Op.Value] = e
		}
	}
	known := make(map[place]Event) // the writer of the newest known version
	slack := int64(r.Slack)
	var due []Event // completed, but not processed yet
	learn := func(before int64) {
		rest := due[:0]
		for _, e := range due {
			if e.Return >= before {
				rest = append(rest, e)
				continue
			}
			w, at := writers[e.Op.Value], place{e.Session, e.Op.Key}
			if e.Op.Kind == Get {
				w = writers[e.Out.Value]
			}
			if r.Shared {
				at.session = 0
			}
			if old, ok := known[at]; !ok || w.Call > old.Call {
				known[at] = w
			}
		}
		due = rest
	}
	for _, e := range h.byCall() {
		learn(e.Call)
		at := place{e.Session, e.Op.Key}
		if r.Shared {
			at.session = 0
		}
		switch e.Out.Status {
		case Hit:
			w, ok := writers[e.Out.Value]
			if !ok {
				return fmt.Errorf("%q was never written to %s, but read: %v", e.Out.Value, e.Op.Key, e)
			}
			if w.Out.Status == Unknown {
				continue
			}
			end := w.Return + int64(w.Op.TTL)*1e9
			if e.Call > end+slack && !excused(w, e) {
				return fmt.Errorf("returned %.3f s after its expiry:\n%v\n%v", float64(e.Call-end)/1e9, w, e)
			}
			due = append(due, e)
		case Stored:
			due = append(due, e)
			fallthrough // there was no item
		case Miss:
			w, ok := known[at]
			end := w.Call + int64(w.Op.TTL)*1e9
			early := ok && e.Return < end-slack
			if early && !mayHaveEvicted(evictions, &w, e.Return) && !excused(w, e) {
				return fmt.Errorf("missing %.3f s before its expiry:\n%v\n%v", float64(end-e.Return)/1e9, w, e)
			}
		}
	}
	return nil
}
