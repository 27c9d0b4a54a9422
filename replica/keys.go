package replica

import (
	"bytes"
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// Cache servers find a record by the text of its key. So the index keeps that text for as long as the servers, or
// their queue, have the record: it can then delete, probe and list records without a listing of the servers. The
// text is a record without a value in an embedded backend, and entry.record is its handle. An item without a text
// has one of these states in place of a handle.
const (
	// recordUnknown is the state of an item that came with an index, from a peer or from the disk.
	recordUnknown kvadapter.Handle = iota
	// recordKeyless means that the servers have the record, and the memory limit had no room for the text.
	recordKeyless
	// recordLost means that the servers lack the record.
	recordLost
	// recordEvicted is recordLost for a record that the servers had. It holds once the current audit has ended.
	recordEvicted
	// recordUnchecked is the only state over a backend on disk: the item was merged without its value.
	recordUnchecked
)

// hasHandle reports whether e has the text of its key, and not a state.
func hasHandle(e *index.Entry) bool { return e.Record >= kvadapter.FirstHandle }

// lost reports whether the servers are known to lack the record of e.
func isLost(e *index.Entry) bool { return e.Record == recordLost || e.Record == recordEvicted }

// needsListing reports whether the servers may have a record of e under a key that the index lacks.
func needsListing(e *index.Entry) bool { return !hasHandle(e) && !isLost(e) }

// keyMemory is about the memory that the text of a key takes, in bytes, by its length.
func keyMemory(length int) int64 { return max(int64(length)+recordOverhead, 40) }

// keyOf returns the text of the key of e, which is valid while the segment is locked, or nil.
func (x *handles) keyOf(e *index.Entry) []byte {
	if !x.isHandle(e.Record) {
		return nil
	}
	text, _ := x.recordsOf(e).Head(e.Record)
	return text
}

// withText returns key, the key of e, with its text if either has one. It is valid while the segment is locked.
func (x *handles) withText(key attune.Key, e *index.Entry) attune.Key {
	if key.Text == nil {
		key.Text = x.keyOf(e)
	}
	return key
}

// setState replaces the text of e, if it has one, by a state.
func (x *handles) setState(e *index.Entry, state kvadapter.Handle) {
	x.release(e)
	e.Record = state
}

// keepKey notes that the servers or their queue have the record of e.
func (r *Replica) keepKey(e *index.Entry, key attune.Key) {
	r.noteOnDisk(e)
	if r.servers == nil || hasHandle(e) {
		return
	}
	e.Record = 0
	if err := r.records.Write(&e.Record, key, kvadapter.Record{}); err != nil {
		e.Record = recordKeyless
		return
	}
	r.noteKey(e)
}

// learnKey is keepKey for the item at position i, which was in the index before. It evicts nothing to make room for
// the text, so that the full index of a release without texts opens whole.
func (r *Replica) learnKey(s *index.Segment, e *index.Entry, i uint32, key attune.Key) {
	r.Index.SetKeyLen(s, e, i, len(key.Text))
	r.noteOnDisk(e)
	if r.servers == nil || hasHandle(e) {
		return
	}
	if limit := r.limit.Load(); limit > 0 && r.Usage()+2*keyMemory(index.MaxKey) > limit {
		e.Record = recordKeyless
		return
	}
	r.keepKey(e, key)
}

// needsRecord reports whether the backend should have a record of e.
func (r *Replica) needsRecord(e *index.Entry) bool {
	return !e.Bare() && e.Version() > r.Index.Floor() && !r.renewer.lapsed(e)
}

// indexKeys calls fn, with no lock held, for the keys that the index has, until fn returns false. fn may keep the
// key. A key may be listed twice. unlisted reports that fn wants more keys, and that the servers may have some.
func (r *Replica) indexKeys(ctx context.Context, fn func(attune.Key) bool) (unlisted bool) {
	var keys []attune.Key
	collect := func(_ *index.Segment, e *index.Entry, _ uint32) {
		switch {
		case !r.needsRecord(e):
		case hasHandle(e):
			keys = append(keys, attune.Key{Text: bytes.Clone(r.keyOf(e)), Hash: e.Hash()})
		case needsListing(e):
			unlisted = true
		}
	}
	for p := new(index.Pass); !p.Done() && ctx.Err() == nil; keys = keys[:0] {
		r.Index.Walk(p, index.WalkChunk, collect)
		for _, key := range keys {
			if !fn(key) {
				return false
			}
		}
	}
	return unlisted
}

// hasAllKeys reports whether the index has the key of every item whose record the servers may have.
func (r *Replica) hasAllKeys() bool {
	all := true
	r.Index.WalkAll(func(_ *index.Segment, e *index.Entry, _ uint32) {
		if needsListing(e) && r.needsRecord(e) {
			all = false
		}
	})
	return all
}

// KeysOf is [Replica.Keys] for a caller that needs only the keys with these hashes. It may list others, too.
// Without hashes it lists all.
func (r *Replica) KeysOf(ctx context.Context, hashes []attune.KeyHash, fn func(text []byte) bool) error {
	if len(hashes) == 0 {
		return r.Keys(ctx, fn)
	}
	var text []byte
	for _, h := range hashes {
		s := r.Index.Segment(h)
		s.Lock()
		text = text[:0]
		unlisted := false
		if e := r.Index.Lookup(s, h); e != nil && r.needsRecord(e) {
			text = append(text, r.keyOf(e)...)
			unlisted = r.memory == nil && needsListing(e)
		}
		s.Unlock()
		if unlisted {
			return r.Keys(ctx, fn)
		}
		if len(text) > 0 && !fn(text) {
			break
		}
	}
	return nil
}
