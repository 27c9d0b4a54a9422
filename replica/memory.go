package replica

import (
	"context"
	"slices"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// With a backend in this process, an entry has the handle of its record, and the lock of the segment
// guards both. A bare entry has none. A record may be stale, as in any backend.

// handle returns the handle of an entry. After a Swap it may still be in the former index.
func (s *segment) handle(e *entry) *kvadapter.Handle {
	if e.record == 0 {
		s.inherit(e)
	}
	return &e.record
}

func (s *segment) inherit(e *entry) {
	if s.former == nil || e.bare() {
		return
	}
	if old, _ := s.former.find(e.hash); old != nil {
		e.record, old.record = old.record, 0
	}
}

// inheritAll takes over or frees the records of the segment that s has replaced, a page at a time.
func (r *Replica) inheritAll(s, former *segment) {
	for at := uint32(0); at < former.n && r.memory != nil; at += pageLen {
		s.mu.Lock()
		for i := at; i < min(at+pageLen, former.n); i++ {
			old := former.at(i)
			if e, _ := s.find(old.hash); e != nil {
				s.handle(e)
			}
			r.release(&old.record)
		}
		s.mu.Unlock()
	}
	s.mu.Lock()
	s.former = nil
	s.mu.Unlock()
}

// WithHandle implements [kvadapter.Index].
func (r *Replica) WithHandle(key attune.KeyHash, fn func(*kvadapter.Handle)) {
	s := r.segment(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, _ := s.find(key); e != nil && !e.bare() {
		fn(s.handle(e))
	}
}

// store stores the value that e names.
func (r *Replica) store(s *segment, e *entry, key attune.Key, value []byte) error {
	return r.memory.Write(s.handle(e), key, kvadapter.Record{Stamp: kvadapter.Stamp{Gen: r.gen, Version: e.stored}, Value: value})
}

// release frees a record, if there is one.
func (r *Replica) release(h *kvadapter.Handle) {
	if *h != 0 {
		r.memory.Free(*h)
		*h = 0
	}
}

// compact is called after a change, without a lock of the index.
func (r *Replica) compact() (more bool) { return r.memory != nil && r.memory.Compact() }

// compactAll is called after many.
func (r *Replica) compactAll() {
	for r.compact() {
	}
}

// textOf returns the key of an entry, which is valid while the segment is locked, or nil if it has no
// record. current reports whether the record is the one that it names.
func (r *Replica) textOf(e *entry) (text []byte, current bool) {
	h := *r.segment(e.hash).handle(e)
	if h == 0 {
		return nil, false
	}
	text, stamp, size := r.memory.Head(h)
	return text, stamp == kvadapter.Stamp{Gen: r.gen, Version: e.stored} && size == int(e.size)
}

// hasRecord reports whether a key has the record that its entry names.
func (r *Replica) hasRecord(key attune.KeyHash) (current bool) {
	s := r.segment(key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e, _ := s.find(key); e != nil {
		_, current = r.textOf(e)
	}
	return current
}

// copyOut copies the key and the value of an entry into *buf, which grows if it must; a value of
// [kvadapter.Large] or more is shared. Both are nil if its record is missing or stale.
func (r *Replica) copyOut(e *entry, buf *[]byte) (text, value []byte) {
	text, current := r.textOf(e)
	if !current {
		return nil, nil
	}
	n := len(text)
	if e.size < kvadapter.Large {
		n += int(e.size)
	}
	*buf = slices.Grow((*buf)[:0], n)
	text = append(*buf, text...)
	return text, r.memory.Read(e.record, text[len(text):]).Value
}

// scanMemory is scan by the index. It copies the hashes of a segment first, as removals move entries,
// which would be listed twice.
func (r *Replica) scanMemory(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	var hashes []attune.KeyHash
	var buf []byte
	for i := range r.segs {
		hashes = hashes[:0]
		r.Each(i, func(h attune.KeyHash, _ Mark) { hashes = append(hashes, h) })
		for _, h := range hashes {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			var it attune.Item
			s := &r.segs[i]
			s.mu.Lock()
			if e, _ := s.find(h); e != nil && e.version > r.Floor() {
				if text, current := r.textOf(e); current {
					buf, it = append(buf[:0], text...), e.full()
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
