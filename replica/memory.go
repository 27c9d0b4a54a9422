package replica

import (
	"context"
	"slices"
	"unsafe"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/prefetch"
	"github.com/attunekv/attune/kvadapter"
)

// With a backend in this process, an entry has the handle of its record, and the lock of the segment
// guards both. A bare entry has none. A record has no stamp, and is never stale: it is freed when its
// entry names other bytes.

// WithHandle implements [kvadapter.Index].
func (x *index) WithHandle(key attune.KeyHash, fn func(*kvadapter.Handle, kvadapter.Stamp)) {
	s := x.segment(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.find(key)
	if e == nil || e.bare() {
		return
	}
	if x.memory != nil || e.hasHandle() {
		fn(&e.record, kvadapter.Stamp{Gen: x.gen, Version: s.storedOf(e)})
	}
}

// store stores the value that e names. After an error e has no record.
func (x *index) store(s *segment, e *entry, key attune.Key, value []byte) error {
	err := x.memory.Write(&e.record, key, kvadapter.Record{Stamp: kvadapter.Stamp{Gen: x.gen, Version: s.storedOf(e)}, Value: value})
	if err != nil {
		x.release(e)
	}
	return err
}

// isHandle reports whether h names a record. Over cache servers it may be a state instead: see keys.go.
func (x *index) isHandle(h kvadapter.Handle) bool {
	return h >= kvadapter.FirstHandle || (h != 0 && x.memory != nil)
}

// recordsOf returns the records that the handle of e refers to.
func (x *index) recordsOf(e *entry) kvadapter.Records {
	if e.record >= kvadapter.FirstOverflowHandle {
		if large, ok := x.records.(kvadapter.Overflowing); ok {
			return large.Overflow(e.hash)
		}
	}
	return x.records
}

// release frees the record of e, if there is one.
func (x *index) release(e *entry) {
	if x.isHandle(e.record) {
		x.recordsOf(e).Free(e.record)
	}
	e.record = 0
}

// textOf returns the key of an entry, which is valid while the segment is locked, or nil if it has no record.
// current reports whether the record exists and has the size that the entry names.
func (x *index) textOf(e *entry) (text []byte, current bool) {
	if e.record == 0 || x.memory == nil {
		return nil, false
	}
	text, size := x.recordsOf(e).Head(e.record)
	return text, size == e.size()
}

// hasRecord reports whether a key has the record that its entry names.
func (x *index) hasRecord(key attune.KeyHash) (current bool) {
	s := x.segment(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, _ := s.find(key); e != nil {
		_, current = x.textOf(e)
	}
	return current
}

// copyOut copies the key and the value of an entry into *buf, which grows if it must; a value of
// [kvadapter.Large] or more is shared. Both are nil if its record is missing.
func (x *index) copyOut(e *entry, buf *[]byte) (text, value []byte) {
	text, current := x.textOf(e)
	if !current {
		return nil, nil
	}
	n := len(text)
	if e.size() < kvadapter.Large {
		n += e.size()
	}
	*buf = slices.Grow((*buf)[:0], n)
	text = append(*buf, text...)
	return text, x.recordsOf(e).Read(e.record, text[len(text):])
}

// scanMemory implements scan for an index that has the keys, by walking the index.
func (x *index) scanMemory(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	var hashes []attune.KeyHash
	var buf []byte
	cursor := x.Cursor(0, segments)
	defer cursor.Close()
	for !cursor.Done() {
		hashes = hashes[:0]
		cursor.Marks(walkChunk, func(h attune.KeyHash, _ Mark) { hashes = append(hashes, h) })
		for _, h := range hashes {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			var it attune.Item
			s := x.segment(h)
			s.mu.Lock()
			if e, _ := s.find(h); e != nil && e.version > x.Floor() {
				if text := x.keyOf(e); text != nil {
					buf, it = append(buf[:0], text...), s.full(e)
				}
			}
			s.mu.Unlock()
			if it.Version != 0 && !fn(buf, it) {
				return nil
			}
		}
	}
	return context.Cause(ctx)
}

// PrefetchSteps is the number of steps of Prefetch.
const PrefetchSteps = 3

// Prefetch loads the memory that a lookup of key will touch into the CPU cache: the table in step
// 0, then the entry, then the record. Each step reads the memory of the previous one, so a caller
// runs a step for many keys before it runs the next.
func (x *index) Prefetch(key attune.KeyHash, step int) {
	s := x.segment(key)
	if s.mu.lockOrGate() != nil {
		return
	}
	if step == 0 {
		prefetch.Line(unsafe.Pointer(&s.table[s.table.home(key[1])]))
	} else {
		for i := range s.table.candidates(key[1]) {
			if e := s.at(i); step == 1 {
				prefetch.Line(unsafe.Pointer(e))
				prefetch.Line(unsafe.Pointer(&e.record)) // half of the entries lie in two cache lines
			} else if e.record != 0 && x.memory != nil {
				x.recordsOf(e).Prefetch(e.record)
			}
			break
		}
	}
	s.mu.Unlock()
}
