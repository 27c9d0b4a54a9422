package group_test

import (
	"slices"
	"strconv"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// keep simulates the placement of a shard: each controller receives the set of holders after its
// own delay, and a replaced replica leaves once its successors serve.
func (s *sim) keep() {
	s.after(100*time.Millisecond, s.keep)
	if !s.stopped && s.whole() && s.nodes[0].m.State.Formed && s.clients > 0 && s.rng.IntN(10) == 0 {
		s.leaver = s.nodes[s.rng.IntN(len(s.nodes))]
		n := &simNode{s: s, slot: simNodes + s.moved, durable: s.rng.IntN(2) == 0}
		s.nodes = append(s.nodes, n)
		n.boot(false)
	}
	holders, complete := []uint64(nil), true
	for _, n := range s.nodes {
		if n != s.leaver {
			holders = append(holders, n.id)
			complete = complete && n.core != nil && n.core.Serving() && n.votes()
		}
	}
	for _, n := range s.nodes {
		if n.core != nil && s.rng.IntN(3) == 0 {
			n.core.SetHolders(holders)
		}
	}
	n := s.leaver
	if n == nil || n.core == nil || !complete {
		return
	}
	// Now and then it stops without waiting for its removal.
	if left, _ := n.core.Leave(true); left || s.rng.IntN(20) == 0 {
		n.crash(true)
		s.nodes = slices.DeleteFunc(s.nodes, func(o *simNode) bool { return o == n })
		s.leaver = nil
		s.moved++
	}
}

// A shard stays linearizable, and keeps its quorum, while its replicas move amid all faults. Each seed is
// one shard: several share only the network and the frames of package rounds, which has tests for that.
func TestSimulationOfMoves(t *testing.T) {
	attunetest.Slow(t)
	first, count := simSeeds(t, 16)
	moved := 0
	for seed := first; seed < first+count; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			cryptotest.SetGlobalRandom(t, seed)
			s := newSim(t, seed, broken{sharded: true})
			s.keep()
			if seed%2 == 0 {
				s.varyLeases()
			}
			if err := s.judge(); err != nil {
				t.Error(err)
			}
			moved += s.moved
		})
	}
	t.Logf("%d moves", moved)
	if moved < int(count) {
		t.Error("too few")
	}
}
