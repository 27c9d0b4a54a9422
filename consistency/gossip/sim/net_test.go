package sim

import (
	"fmt"
	"testing"
	"time"
)

func TestSimulatedClusterConverges(t *testing.T) {
	for _, n := range []int{1, 3, 10, 40} {
		for _, causal := range []bool{false, true} {
			s := New(Config{Seed: 1, Size: n, Causal: causal, Delay: 5 * time.Millisecond, Loss: 0.05, Dup: 0.05, Reorder: 0.05})
			s.Run(time.Second)
			for i := range 200 {
				s.Nodes[s.Rand.IntN(n)].Set(fmt.Sprint("k", s.Rand.IntN(50)), fmt.Append(nil, i))
				s.Run(time.Duration(s.Rand.IntN(20)) * time.Millisecond)
			}
			if !s.Until(20*time.Second, 10*time.Millisecond, s.Agreed) {
				t.Errorf("%d nodes, causal %v: they do not agree", n, causal)
			}
		}
	}
}

// TestSimOneSeedOneRun: a failure can be reproduced from its seed.
func TestSimOneSeedOneRun(t *testing.T) {
	run := func() uint64 {
		s := New(Config{Seed: 7, Size: 20, Delay: 5 * time.Millisecond, Loss: 0.05, Dup: 0.05, Reorder: 0.05, Causal: true})
		for i := range 300 {
			n := s.Nodes[s.Rand.IntN(len(s.Nodes))]
			if n.Core != nil {
				n.Set(fmt.Sprint("k", s.Rand.IntN(50)), fmt.Append(nil, i))
			}
			if i == 100 {
				s.Crash(3)
			}
			if i == 200 {
				s.Restart(3)
			}
			s.Run(time.Duration(s.Rand.IntN(20)) * time.Millisecond)
		}
		return s.Trace
	}
	first := run()
	for range 3 {
		if again := run(); again != first {
			t.Fatalf("trace %x, then %x", first, again)
		}
	}
}
