package gossip

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// Increments that peers acknowledge while a controller is paused or partitioned are not lost to the
// first one that it executes afterwards.
func TestIncrAfterAnAbsence(t *testing.T) {
	for name, absent := range map[string]func(s *ownerNet) (back func()){
		"stopped": func(s *ownerNet) func() {
			s.nodes[2].dead.Store(true)
			return func() { s.nodes[2].dead.Store(false) }
		},
		"cut off": func(s *ownerNet) func() {
			was := s.ways(fast)
			s.ways(func(from, to *ownerNode, kind byte) []time.Duration {
				if from.at == 2 || to.at == 2 {
					return nil
				}
				return was(from, to, kind)
			})
			return func() {
				s.ways(was)
				for digests := s.nodes[2].got[wire.FrameDigest].Load(); s.nodes[2].got[wire.FrameDigest].Load() == digests; {
					time.Sleep(time.Millisecond)
				}
				synctest.Wait() // a frame is counted before it is handled
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			bothLevels(t, 3, func(t *testing.T, s *ownerNet) {
				x, key := s.nodes[2], s.keyOf(2)
				x.set(key, "0")
				time.Sleep(time.Second)
				back := absent(s)
				time.Sleep(4 * time.Second) // its peers take over
				for i := range uint64(10) {
					o := s.nodes[i%2]
					if res := o.one(o.incr(key, 1)); res.Number != i+1 {
						t.Fatalf("status %d (%v), number %d, want %d", res.Status, res.Err, res.Number, i+1)
					}
				}
				back()
				if res := x.one(x.incr(key, 1)); res.Number != 11 {
					t.Errorf("afterwards: status %d (%v), number %d, want 11", res.Status, res.Err, res.Number)
				}
				var wg sync.WaitGroup
				for _, o := range s.nodes {
					wg.Go(func() { // while the key gets its owner back
						for range 100 {
							if res := o.one(o.incr(key, 1)); res.Status != attune.Counted {
								t.Errorf("status %d (%v)", res.Status, res.Err)
							}
							time.Sleep(10 * time.Millisecond)
						}
					})
				}
				wg.Wait()
				if res := x.one(x.incr(key, 1)); res.Number != 312 {
					t.Errorf("%d increments were lost", 312-res.Number)
				}
				if live := x.owners.Live(); len(live) != 3 {
					t.Errorf("%d owners", len(live))
				}
			})
		})
	}
}
