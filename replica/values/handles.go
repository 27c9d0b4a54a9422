package values

import (
	"context"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/replica/index"
)

// A step of compaction moves hundreds of records. Passes over the index free memory much faster than that, so changes
// that each took a step would do the work of the pass: a pipeline or a frame of updates, for tenths of a second.
const (
	// compactEvery is how many bytes changes free between their steps while compaction is behind. A step returns at
	// least a page of the embedded backend, which is twice as much.
	compactEvery = 20 << 10
	// LeastFreed is what each change passes to CompactFor besides the keys and values that it frees.
	LeastFreed = 64
)

// Hash implements [kvadapter.Index].
func (st *common) Hash(text []byte) attune.KeyHash { return st.index.Hash(text) }

// WithHandle implements [kvadapter.Index].
func (st *common) WithHandle(key attune.KeyHash, fn func(*kvadapter.Handle, kvadapter.Stamp)) {
	s := st.index.Segment(key)
	s.Lock()
	defer s.Unlock()
	e, _ := s.Find(key)
	if e == nil || e.Bare() {
		return
	}
	if st.hasValues || hasHandle(e) {
		fn(&e.Record, st.index.Stamp(s.StoredOf(e)))
	}
}

// recordsOf returns the records that the handle of e refers to.
func (st *common) recordsOf(e *index.Entry) kvadapter.Records {
	if e.Record >= kvadapter.FirstOverflowHandle {
		return st.overflowOf(e)
	}
	return st.records
}

// overflowOf is recordsOf for a handle that is unique only within its segment.
func (st *common) overflowOf(e *index.Entry) kvadapter.Records {
	if large, ok := st.records.(kvadapter.Overflowing); ok {
		return large.Overflow(e.Hash())
	}
	return st.records
}

func (st *common) Release(e *index.Entry) {
	if e.Record >= st.firstHandle {
		st.recordsOf(e).Free(e.Record)
	}
	e.Record = 0
}

func (st *common) Key(e *index.Entry) []byte {
	if e.Record < st.firstHandle {
		return nil
	}
	text, _ := st.recordsOf(e).Head(e.Record)
	return text
}

func (st *common) PrefetchKey(e *index.Entry) {
	if e.Record >= st.firstHandle {
		st.recordsOf(e).Prefetch(e.Record)
	}
}

// HasState reports whether a store keeps anything in e, which [Inherit] would pass on.
func HasState(e *index.Entry) bool { return e.Record != 0 }

// Inherit passes what a store keeps in e to an entry that replaces it, and names the same value.
func Inherit(heir, e *index.Entry) { heir.Record, e.Record = e.Record, 0 }

func (st *common) Compact() (more bool) { return st.records != nil && st.records.Compact() }

func (st *common) CompactAll() {
	for st.Compact() {
	}
}

func (st *common) CompactFor(freed int64) {
	if st.compacted.Load() > 0 && st.compacted.Add(-freed) > 0 {
		return
	}
	if st.Compact() {
		st.compacted.Store(compactEvery)
	}
}

// scanIndex implements Scan for an index that has the keys, by walking the index.
func (st *common) scanIndex(ctx context.Context, fn func(key []byte, it attune.Item) bool) error {
	var hashes []attune.KeyHash
	var buf []byte
	cursor := st.index.Cursor(0, index.Segments)
	defer cursor.Close()
	for !cursor.Done() {
		hashes = hashes[:0]
		cursor.Marks(index.WalkChunk, func(h attune.KeyHash, _ index.Mark) { hashes = append(hashes, h) })
		for _, h := range hashes {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			var it attune.Item
			s := st.index.Segment(h)
			s.Lock()
			if e, _ := s.Find(h); e != nil && e.Version() > st.index.Floor() {
				if text := st.Key(e); text != nil {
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

func (st *common) Walk(ctx context.Context, fn func(e *index.Entry, text []byte)) error {
	for p := new(index.Pass); p.Continue() && ctx.Err() == nil; {
		st.index.Walk(p, index.WalkChunk, func(_ *index.Segment, e *index.Entry, _ uint32) { fn(e, nil) })
	}
	return context.Cause(ctx)
}
