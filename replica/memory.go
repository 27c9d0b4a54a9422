package replica

import (
	"context"
	"slices"
	"sync/atomic"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// With a backend in this process, an entry has the handle of its record, and the lock of the segment
// guards both. A bare entry has none. A record has no stamp, and is never stale: it is freed when its
// entry names other bytes.

// handles has the records that the handles of entries refer to.
type handles struct {
	Index   *index.Index
	memory  kvadapter.Records // of a backend in this process; else nil
	records kvadapter.Records // memory, the keys of cache servers (keys.go), or nil

	provisional atomic.Int64 // bytes of the texts of keys that give way to items: see Replica.fitKeys
	compacted   atomic.Int64 // how many bytes changes may still free before they compact again
}

// WithHandle implements [kvadapter.Index].
func (x *handles) WithHandle(key attune.KeyHash, fn func(*kvadapter.Handle, kvadapter.Stamp)) {
	s := x.Index.Segment(key)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(key)
	if e == nil || e.Bare() {
		return
	}
	if x.memory != nil || hasHandle(e) {
		fn(&e.Record, x.Index.Stamp(s.StoredOf(e)))
	}
}

// store stores the value that e names. After an error e has no record.
func (x *handles) store(s *index.Segment, e *index.Entry, key attune.Key, value []byte) error {
	err := x.memory.Write(&e.Record, key, kvadapter.Record{Stamp: x.Index.Stamp(s.StoredOf(e)), Value: value})
	if err != nil {
		x.release(e)
	}
	return err
}

// isHandle reports whether h names a record. Over cache servers it may be a state instead: see keys.go.
func (x *handles) isHandle(h kvadapter.Handle) bool {
	return h >= kvadapter.FirstHandle || (h != 0 && x.memory != nil)
}

// recordsOf returns the records that the handle of e refers to.
func (x *handles) recordsOf(e *index.Entry) kvadapter.Records {
	if e.Record >= kvadapter.FirstOverflowHandle {
		if large, ok := x.records.(kvadapter.Overflowing); ok {
			return large.Overflow(e.Hash())
		}
	}
	return x.records
}

// release frees the record of e, if there is one.
func (x *handles) release(e *index.Entry) {
	if x.isHandle(e.Record) {
		x.recordsOf(e).Free(e.Record)
	}
	e.Record = 0
}

// textOf returns the key of an entry, which is valid while the segment is locked, or nil if it has no record.
// current reports whether the record exists and has the size that the entry names.
func (x *handles) textOf(e *index.Entry) (text []byte, current bool) {
	if e.Record == 0 || x.memory == nil {
		return nil, false
	}
	text, size := x.recordsOf(e).Head(e.Record)
	return text, size == e.Size()
}

// hasRecord reports whether a key has the record that its entry names.
func (x *handles) hasRecord(key attune.KeyHash) (current bool) {
	s := x.Index.Segment(key)
	s.Lock()
	defer s.Unlock()
	if e, _ := s.Find(key); e != nil {
		_, current = x.textOf(e)
	}
	return current
}

// copyOut copies the key and the value of an entry into *buf, which grows if it must; a value of
// [kvadapter.Large] or more is shared. Both are nil if its record is missing.
func (x *handles) copyOut(e *index.Entry, buf *[]byte) (text, value []byte) {
	text, current := x.textOf(e)
	if !current {
		return nil, nil
	}
	n := len(text)
	if e.Size() < kvadapter.Large {
		n += e.Size()
	}
	*buf = slices.Grow((*buf)[:0], n)
	text = append(*buf, text...)
	return text, x.recordsOf(e).Read(e.Record, text[len(text):])
}

// scanMemory implements scan for an index that has the keys, by walking the index.
func (x *handles) scanMemory(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	var hashes []attune.KeyHash
	var buf []byte
	cursor := x.Index.Cursor(0, index.Segments)
	defer cursor.Close()
	for !cursor.Done() {
		hashes = hashes[:0]
		cursor.Marks(index.WalkChunk, func(h attune.KeyHash, _ index.Mark) { hashes = append(hashes, h) })
		for _, h := range hashes {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			var it attune.Item
			s := x.Index.Segment(h)
			s.Lock()
			if e, _ := s.Find(h); e != nil && e.Version() > x.Index.Floor() {
				if text := x.keyOf(e); text != nil {
					buf, it = append(buf[:0], text...), s.Full(e)
				}
			}
			s.Unlock()
			if it.Version != 0 && !fn(buf, it) {
				return nil
			}
		}
	}
	return context.Cause(ctx)
}

// Prefetch is [index.Index.Prefetch].
func (r *Replica) Prefetch(key attune.KeyHash, step int) {
	r.Index.Prefetch(key, step, func(e *index.Entry) {
		if e.Record != 0 && r.memory != nil {
			r.recordsOf(e).Prefetch(e.Record)
		}
	})
}

// remove removes the entry at position i, and frees its record.
func (r *Replica) remove(s *index.Segment, i uint32) {
	s.BeforeChange(i) // an open Save may have to copy the record
	r.release(s.At(i))
	r.Index.Remove(s, i)
}

// Hash implements [kvadapter.Index].
func (x *handles) Hash(text []byte) attune.KeyHash { return x.Index.Hash(text) }
