package index

import (
	"testing"
	"unsafe"

	"github.com/attunekv/attune"
)

// While a segment grows and shrinks, it has a record of each removal since the time that it names, in at most 2 bytes an entry.
func TestRemovalsAreRememberedSinceTheStatedTime(t *testing.T) {
	x := new(Index)
	x.Init(Options{})
	s, began := x.SegmentAt(0), x.Now()
	hash := func(i int) attune.KeyHash { return attune.KeyHash{uint64(i) << 2, 0} }
	timeOf := func(i int) uint64 { return began + 1000 + uint64(i)*700 }
	removed := 0
	for _, entries := range []uint32{0, 1000, 1100, 5000, 900, 10} {
		s.n = entries
		for range 2000 {
			x.Remember(s, hash(removed), Cause(removed%4), timeOf(removed))
			removed++
		}
		if size := cap(s.removals.list) * int(unsafe.Sizeof(removal{})); size > max(2*int(entries), minRemovals*removalSize) || x.size.Load() < int64(size) {
			t.Errorf("the records of %d entries take %d bytes, and the index counts %d", entries, size, x.size.Load())
		}
		known := 0
		for i := range removed {
			cause, at, found := s.Recall(hash(i))
			want := int64(timeOf(i)) + Epoch
			if !found && want >= x.RemembersSince(s) {
				t.Fatalf("removal %d of %d has no record", i, removed)
			}
			if found && (cause != Cause(i%4) || at != want/1000*1000) {
				t.Fatalf("removal %d is %v at %d, want %d", i, cause, at, want)
			}
			if found {
				known++
			}
		}
		if known < max(int(entries)/8, 3) {
			t.Errorf("a segment of %d entries has %d records", entries, known)
		}
	}
	x.Remember(s, hash(removed-1), Deleted, timeOf(removed))
	if cause, _, _ := s.Recall(hash(removed - 1)); cause != Deleted {
		t.Errorf("the older record counts: %v", cause)
	}
	x.ForgetRemovals(s)
	if _, _, found := s.Recall(hash(removed - 1)); found || x.RemembersSince(s) <= int64(began)+Epoch {
		t.Error("a record outlasts a snapshot")
	}
}
