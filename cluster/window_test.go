package cluster

import (
	"math/rand/v2"
	"testing"
)

// Duplicate calls are detected, in any order of arrival and with any initial number.
func TestDuplicateCallsAreDetected(t *testing.T) {
	for _, begin := range []uint64{0, 5, 1 << 40, ^uint64(0) - 1000} {
		var cs requests
		seen := make(map[uint64]bool)
		next := begin
		for range 20_000 {
			next++
			id := next - rand.Uint64N(min(next-begin, windowLen/2))
			if is := cs.isNew(7, id); is == seen[id] {
				t.Fatalf("from %d: call %d is new: %v", begin, id-begin, is)
			}
			seen[id] = true
		}
		if cs.isNew(7, next-2*windowLen) {
			t.Error("a call from long ago")
		}
		if !cs.isNew(8, next) {
			t.Error("the number of another peer's call")
		}
		for _, restart := range []uint64{next + 1<<50, next - 1<<50} {
			if !cs.isNew(7, restart) || cs.isNew(7, restart) || !cs.isNew(7, restart+1) {
				t.Error("after a restart")
			}
		}
	}
}
