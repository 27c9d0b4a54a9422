package writebehind

import (
	"fmt"
	"testing"

	"github.com/attunekv/attune/internal/budget"
)

// Each of many queues has room for a batch, but together they are behind when the budget is used up.
func TestQueuesShareTheBudget(t *testing.T) {
	const shares, size = 64, 100 << 10
	b := budget.New(256 << 20)
	value := string(make([]byte, size))
	var queues []*Queue
	for range shares {
		q := New(Options{Budget: b, Shares: shares})
		queues = append(queues, q)
		for i := 0; !q.Behind(); i++ {
			q.Hold(set(fmt.Sprint("k", i), 1, value))
		}
	}
	if used := b.Backend.Used(); used < b.Backend.Limit() || used > 2*b.Backend.Limit()+shares*size {
		t.Errorf("%d bytes are queued, with a limit of %d", used, b.Backend.Limit())
	}
	for _, q := range queues {
		q.Close()
	}
	if left := b.Backend.Used(); left != 0 {
		t.Errorf("%d bytes are counted for closed queues", left)
	}
}
