package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/internal/budget"
)

// The window has the size that docs/operations.md names, and opens again when the peers have acknowledged it.
func TestSimSizeOfTheWindow(t *testing.T) {
	const valueBytes, want = 64 << 10, 3584 << 10
	withBudget := func(_ *sim.Node, o *core.Options) { o.Memory = budget.New(256 << 20).Log.Claim(1) }
	s := sim.New(sim.Config{Seed: 1, Size: 3, Boot: withBudget})
	s.Run(time.Second)
	n, written := s.Nodes[0], 0
	for ; n.Core.WindowFull() == nil && written <= 2*want; written += valueBytes {
		n.Set(fmt.Sprint("k", written), bytesOf(valueBytes))
	}
	if written != want {
		t.Errorf("the window is full after %d bytes, want %d", written, want)
	}
	s.Run(100 * time.Millisecond)
	if n.Core.WindowFull() != nil {
		t.Error("the window is still full")
	}
}
