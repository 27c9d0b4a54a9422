package machine

import (
	"slices"
	"testing"

	"github.com/attunekv/attune"
)

// A flush that is not applied yet removes the writes before it, and none after it, however they are batched.
func TestPendingFlushHasItsPlaceInTheOrder(t *testing.T) {
	for size := 1; size <= 4; size++ {
		l := newLeader(t)
		earlier, later := l.op(attune.Set, "earlier", "v"), l.op(attune.Add, "k", "after")
		ops := []attune.Op{earlier, l.op(attune.Set, "k", "v"), {Verb: attune.Flush}, later}
		for batch := range slices.Chunk(ops, size) {
			l.decide(true, batch...)
		}
		l.apply()
		if it := l.replica.Peek(earlier.Key, false); it.Live(testTime) {
			t.Errorf("batches of %d: the earlier item stays", size)
		}
		if it, err := l.replica.Get(t.Context(), later.Key, nil, false); err != nil || string(it.Value) != "after" {
			t.Errorf("batches of %d: the later item is %q: %v", size, it.Value, err)
		}
	}
}
