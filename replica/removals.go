package replica

import (
	"slices"
	"strings"
	"sync"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// This file records why items were removed, for [Replica.Inspect]. The records are local, and no decision depends on them.

// Past is what a replica remembers of a key without an item. Times are unix milliseconds, and 0 if there is none.
type Past struct {
	Cause   string `json:"removal,omitempty"`    // deleted, evicted, expired or flushed; empty without a record
	Removed int64  `json:"removed_ms,omitempty"` // the time of that removal
	// Since is the time from which on a removal of the key would have a record.
	Since int64 `json:"remembers_since_ms,omitempty"`
	// Flushed is the time of the last known flush that covers the key, whether it had an item then or not.
	Flushed int64 `json:"flushed_ms,omitempty"`
}

// pastOf returns what is remembered of a key.
func (r *Replica) pastOf(key attune.Key) (p Past) {
	if flush := r.lastFlush(key.Text); flush != 0 {
		p.Flushed = flush.Millis()
	}
	s := r.Index.Segment(key.Hash)
	s.Lock()
	defer s.Unlock()
	p.Since = r.Index.RemembersSince(s)
	if cause, at, found := s.Recall(key.Hash); found {
		p.Cause, p.Removed = cause.String(), at
	}
	return p
}

// lastFlush returns the version of the last known flush that covers a key, or 0.
func (r *Replica) lastFlush(text []byte) attune.Version {
	return max(r.Index.Floor(), r.Index.PrefixFloor(text), r.flushes.covering(text))
}

// rememberRemoval records that c removes the item of e. isDead is the result of [Replica.isDead].
func (r *Replica) rememberRemoval(s *index.Segment, c *attune.Change, e *index.Entry, isDead, evicts bool, now uint64) {
	at := index.TimeOf(c.Item.Version) // the change may be old, as in a log that is replayed
	if index.Evicts(c) {               // it has the version of the item
		at = now
	}
	switch {
	case isDead:
		r.rememberDeath(s, e, c.Key.Text, at)
	case evicts:
		r.Index.Remember(s, e.Hash(), index.Evicted, at)
	default:
		r.Index.Remember(s, e.Hash(), index.Deleted, at)
	}
}

// rememberDelete records a delete that finds no item. The engine may have left out the write that it undoes.
func (r *Replica) rememberDelete(s *index.Segment, c *attune.Change) {
	r.Index.Remember(s, c.Key.Hash, index.Deleted, index.TimeOf(c.Item.Version))
}

// rememberDeath records that the entry of an expired or flushed item is removed at a time. text is its key, or nil.
func (r *Replica) rememberDeath(s *index.Segment, e *index.Entry, text []byte, at uint64) {
	cause := index.Flushed
	if floor := r.Index.Floor(); e.Version() <= floor {
		at = index.TimeOf(floor)
	} else if r.Index.Rules.Hides(s, e, text) {
		at = index.TimeOf(r.Index.PrefixFloor(text))
	} else if e.Bare() || r.Index.Expired(e, r.Index.Now()) {
		cause, at = index.Expired, max(e.Expires(), index.TimeOf(e.Version())) // it may have been stored with a time in the past
	}
	r.Index.Remember(s, e.Hash(), cause, at)
}

// maxFlushes is how many flushed prefixes a replica remembers.
const maxFlushes = 64

// flushes has the prefixes that were flushed last. A flush removes more items than the segments have records for, and its rule ends with
// the last of them.
type flushes struct {
	mu  sync.Mutex      // taken under the lock of a segment
	all []flushedPrefix // the oldest first
}

type flushedPrefix struct {
	prefix  string
	version attune.Version
}

// note records the flush of a prefix, which is empty if it is not known.
func (f *flushes) note(prefix []byte, version attune.Version) {
	if len(prefix) == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all = slices.DeleteFunc(f.all, func(earlier flushedPrefix) bool { return earlier.prefix == string(prefix) })
	if len(f.all) == maxFlushes {
		f.all = slices.Delete(f.all, 0, 1)
	}
	f.all = append(f.all, flushedPrefix{string(prefix), version})
}

// covering returns the version of the last flush that covers a key, or 0.
func (f *flushes) covering(text []byte) (last attune.Version) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, one := range f.all {
		if strings.HasPrefix(string(text), one.prefix) {
			last = max(last, one.version)
		}
	}
	return last
}
