package replica

import (
	"github.com/attunekv/attune"
	"github.com/attunekv/attune/replica/index"
)

// A step of compaction moves hundreds of records. Passes over the index free memory much faster than that, so changes
// that each took a step would do the work of the pass: a pipeline or a frame of updates, for tenths of a second.
const (
	// compactEvery is how many bytes changes free between their steps while compaction is behind. A step returns at
	// least a page of the embedded backend, which is twice as much.
	compactEvery = 20 << 10
	// leastFreed is the memory of a record besides its key and value, rounded up.
	leastFreed = 64
)

// compact lets an in-process backend take a step in compacting its memory, and reports whether more is to be done. Call
// it without holding a lock of the index.
func (x *handles) compact() (more bool) { return x.records != nil && x.records.Compact() }

// compactAll calls compact until nothing is left to do. Call it after many changes.
func (x *handles) compactAll() {
	for x.compact() {
	}
}

// compactFor compacts as much as freeing some bytes requires, and leaves the rest to [Replica.Free].
func (x *handles) compactFor(freed int64) {
	if x.compacted.Load() > 0 && x.compacted.Add(-freed) > 0 {
		return
	}
	if x.compact() {
		x.compacted.Store(compactEvery)
	}
}

// bytesWith returns the bytes that s would have if c replaced nothing.
func bytesWith(s *index.Segment, c *attune.Change) int64 {
	return s.Bytes + int64(len(c.Key.Text)+c.Item.Size)
}

// unlockAndCompact ends a change of s, which would have the given bytes if the change had freed none.
func (x *handles) unlockAndCompact(s *index.Segment, bytes int64) {
	freed := max(bytes-s.Bytes, 0) + leastFreed
	s.Unlock()
	x.compactFor(freed)
}
