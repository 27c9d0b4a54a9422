package values

import (
	"bytes"
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
	"github.com/attunekv/attune/replica/room"
)

// Cache servers find a record by the text of its key. So the index keeps that text for as long as the servers, or
// their queue, have the record: it can then delete, probe and list records without a listing of the servers. The
// text is a record without a value in an embedded backend, and Record is its handle. An item without a text
// has one of these states in place of a handle.
const (
	// recordUnknown is the state of an item that came with an index, from a peer or from the disk.
	recordUnknown kvadapter.Handle = iota
	// recordKeyless means that the servers have the record, and the memory limit had no room for the text.
	recordKeyless
	// recordMissing means that the servers lack the record.
	recordMissing
	// recordEvicted is recordMissing for a record that the servers had. It holds once the current audit has ended.
	recordEvicted
)

// hasHandle reports whether e has the text of its key, and not a state.
func hasHandle(e *index.Entry) bool { return e.Record >= kvadapter.FirstHandle }

// isMissing reports whether the servers are known to lack the record of e.
func isMissing(e *index.Entry) bool { return e.Record == recordMissing || e.Record == recordEvicted }

// needsListing reports whether the servers may have a record of e under a key that the index lacks.
func (*servers) needsListing(e *index.Entry) bool { return !hasHandle(e) && !isMissing(e) }

// keyMemory is about the memory that the text of a key takes, in bytes, by its length.
func keyMemory(length int) int64 { return max(int64(length)+room.RecordOverhead, 40) }

// setState replaces the text of e, if it has one, by a state.
func (st *servers) setState(e *index.Entry, state kvadapter.Handle) {
	st.Release(e)
	e.Record = state
}

// keepKey notes that the servers or their queue have the record of e.
func (st *servers) keepKey(e *index.Entry, key attune.Key) {
	if hasHandle(e) {
		return
	}
	e.Record = 0
	if err := st.records.Write(&e.Record, key, kvadapter.Record{}); err != nil {
		e.Record = recordKeyless
		return
	}
	st.noteKey(e)
}

// found is keepKey that evicts nothing to make room for the text, so that the full index of a release without texts
// opens whole.
func (st *servers) found(e *index.Entry, key attune.Key) {
	if limit := st.room.Limit(); !hasHandle(e) && limit > 0 && st.room.Usage()+2*keyMemory(index.MaxKey) > limit {
		e.Record = recordKeyless
		return
	}
	st.keepKey(e, key)
}

func (*servers) presence(e *index.Entry) presence {
	switch {
	case isMissing(e):
		return absent
	case e.Record == recordUnknown:
		return unknown
	}
	return present
}

func (st *servers) needsRecord(e *index.Entry) bool {
	return !e.Bare() && e.Version() > st.index.Floor() && !st.renewer.lapsed(e)
}

// keysAhead is by how many entries a pass prefetches the texts of keys, which lie in another order than the entries.
const keysAhead = 16

// indexKeys calls fn, with no lock held, for the keys that the index has, until fn returns false. fn may keep the
// key. A key may be listed twice. unlisted reports that fn wants more keys, and that the servers may have some.
func (st *servers) indexKeys(ctx context.Context, fn func(attune.Key) bool) (unlisted bool) {
	var keys []attune.Key
	collect := func(s *index.Segment, e *index.Entry, i uint32) {
		if i >= keysAhead {
			st.PrefetchKey(s.At(i - keysAhead))
		}
		switch {
		case !st.needsRecord(e):
		case hasHandle(e):
			keys = append(keys, attune.Key{Text: bytes.Clone(st.Key(e)), Hash: e.Hash()})
		case st.needsListing(e):
			unlisted = true
		}
	}
	for p := new(index.Pass); !p.Done() && ctx.Err() == nil; keys = keys[:0] {
		st.index.Walk(p, index.WalkChunk, collect)
		for _, key := range keys {
			if !fn(key) {
				return false
			}
		}
	}
	return unlisted
}

// hasAllKeys reports whether the index has the key of every item whose record the servers may have.
func (st *servers) hasAllKeys() bool {
	all := true
	st.index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if st.needsListing(e) && st.needsRecord(e) {
			all = false
		}
	})
	return all
}
