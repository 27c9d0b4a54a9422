package machine

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"github.com/attunekv/attune"
)

// The replica keeps the memory of a large value. That may be the log entry only if little else is in it.
func TestLargeValueIsCopiedOutOfALargerEntry(t *testing.T) {
	for others, wantCopy := range map[int]bool{1: false, large / 16: true} {
		l := newLeader(t)
		set := l.op(attune.Set, "large", strings.Repeat("v", large))
		l.decide(true, l.op(attune.Set, "other", strings.Repeat("o", others)), set)
		entry := l.log[0].Data
		l.apply()
		clear(entry)
		it, err := l.replica.Get(context.Background(), set.Key, nil, false)
		if err != nil {
			t.Fatal(err)
		}
		if copied := bytes.Equal(it.Value, set.Value); copied != wantCopy {
			t.Errorf("beside %d other bytes, the value is copied: %v", others, copied)
		}
	}
}
