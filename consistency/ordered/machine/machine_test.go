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
		l.decide(true, set, l.op(attune.Set, "other", strings.Repeat("o", others)))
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

func TestLargeValuesOfABatchAreNotCopied(t *testing.T) {
	l := newLeader(t)
	value := strings.Repeat("v", large)
	sets := []attune.Op{l.op(attune.Set, "first", value), l.op(attune.Set, "second", value)}
	l.decide(true, l.op(attune.Set, "other", value[:large/2]), sets[0], sets[1])
	entries := l.log
	l.apply()
	for _, e := range entries {
		clear(e.Data)
	}
	for _, set := range sets {
		it, err := l.replica.Get(t.Context(), set.Key, nil, false)
		if err != nil || !bytes.Equal(it.Value, make([]byte, large)) {
			t.Errorf("the value of %s is not in the memory of its entry; error: %v", set.Key.Text, err)
		}
	}
}
