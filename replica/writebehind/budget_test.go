package writebehind

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/resource/budget"
)

// However many queues there are, they reach each level with at most 4/3 of the bytes of a single queue: one of them has
// taken everything, and then each of the others takes its share.
func TestQueuesShareTheBudget(t *testing.T) {
	const shares, size = 64, 10 << 10
	const entry = size + overhead + int64(len("k9999"))
	value := string(make([]byte, size))
	for name, level := range map[string]struct {
		reached func(*Queue) bool
		budgets float64
	}{
		"slow":     {(*Queue).Slow, 0.25},
		"behind":   {(*Queue).Behind, 0.5},
		"full":     {(*Queue).Full, 1},
		"overfull": {(*Queue).Overfull, 2},
		"dropping": {func(q *Queue) bool { return q.Lost() > 0 }, 4},
	} {
		t.Run(name, func(t *testing.T) {
			b := budget.New(256 << 20)
			want := int64(level.budgets * float64(b.Backend.Limit()))
			for range shares {
				b.AddShard()
			}
			var queues []*Queue
			for range shares {
				q := New(Options{Budget: b})
				q.SetPeerCheck(func(context.Context, []attune.Key, []attune.Version) []bool { return nil })
				queues = append(queues, q)
				for i := 0; !level.reached(q); i++ {
					q.Hold(set(fmt.Sprint("k", i), 1, value))
				}
				if used := b.Backend.Used(); used < want-entry || used > want*4/3+shares*entry {
					t.Fatalf("%d queues have %d bytes, at a level of %d", len(queues), used, want)
				}
				if q.Bytes() < want/3/shares-entry {
					t.Fatalf("queue %d has %d bytes, less than its share of %d", len(queues), q.Bytes(), want)
				}
			}
			for _, q := range queues {
				q.Close()
			}
			if left := b.Backend.Used(); left != 0 {
				t.Errorf("%d bytes are counted for closed queues", left)
			}
		})
	}
}

// A few records wait for more, unless they take much of the budget.
func TestLargeRecordsAreSentAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := open(batching{newStore()})
		defer q.Close()
		q.Put(set("k0", 1, "x"), nil)
		synctest.Wait()
		if q.Len() != 1 {
			t.Fatal("a small record did not wait")
		}
		q.Put(set("k2", 1, string(make([]byte, sendAt.of(q.account.Limit())))), nil)
		synctest.Wait()
		if q.Len() != 0 {
			t.Errorf("%d records wait", q.Len())
		}
	})
}
