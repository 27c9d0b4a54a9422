package core_test

import (
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// TestSimNodeBitsAreDistinct: two members whose clocks could issue the same version choose
// different node bits, whether they join in either order or together.
func TestSimNodeBitsAreDistinct(t *testing.T) {
	for _, together := range []bool{false, true} {
		s := sim.New(sim.Config{Seed: 1, Size: 5, Boot: func(n *sim.Node, o *core.Options) {
			o.Clock.Node, o.Synced = 5, together || n.Slot == 0
		}})
		s.Run(2 * time.Second)
		if !together {
			for _, n := range s.Nodes[1:] {
				n.Core.EndSync()
				s.Run(2 * time.Second)
			}
		}
		s.Run(5 * time.Second)
		seen := map[uint64]bool{}
		for _, n := range s.Nodes {
			if bits := n.Clock.Node; seen[bits] || bits >= hlc.Nodes {
				t.Errorf("together %v: %d again", together, bits)
			}
			seen[n.Clock.Node] = true
		}
	}
}

// A member that starts during a partition gets no digest from the other side. With the node bits of a member there, two
// writes could have the same version, and each side would keep its own.
func TestSimNodeBitsDifferFromThoseOfAnUnreachableMember(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 3})
	far, peer, joiner := s.Nodes[0], s.Nodes[1], s.Nodes[2]
	s.Run(2 * time.Second)
	s.Restart(joiner.Slot)
	s.Pause(joiner.Slot)
	far.Clock.Node = joiner.Clock.Node
	peer.Clock.Node = (far.Clock.Node + hlc.Nodes/2) % hlc.Nodes
	s.Partition(func(from, to int) bool { return from == joiner.Slot || to == joiner.Slot })
	far.Set("earlier", []byte("v"))
	s.Run(2 * time.Second)

	s.Partition(sim.Between(1))
	s.Resume(joiner.Slot)
	s.Run(5 * time.Second)
	far.Set("k", []byte("far"))
	joiner.Set("k", []byte("joiner"))
	s.Partition(nil)
	s.Run(20 * time.Second)

	want, _ := far.Get("k")
	for _, n := range s.Nodes {
		if got, version := n.Get("k"); version == 0 || string(got) != string(want) {
			t.Errorf("%s has %q, and %s has %q", n.Name, got, far.Name, want)
		}
	}
}

// TestSimSkewedMayNotWrite: a member whose clock is far ahead of the median rejects writes, and the
// others accept them. A clock that is far behind is set to the median, and is right when the fault ends.
func TestSimSkewedMayNotWrite(t *testing.T) {
	const noticed = 2*hlc.OffsetTurn + 2*time.Second
	for _, skew := range []time.Duration{time.Hour, -time.Hour} {
		for _, jumps := range []bool{false, true} {
			s := sim.New(sim.Config{Seed: 1, Size: 3})
			if jumps {
				s.Run(noticed)
			}
			s.Nodes[2].Skew = skew
			s.Run(noticed)
			for i, n := range s.Nodes {
				if got, want := n.Clock.Skewed(), i == 2 && skew > 0; got != want {
					t.Errorf("%v, jumps %v: %s skewed: %v", skew, jumps, n.Name, got)
				}
				if got, want := n.Clock.Now()-s.Nodes[0].Clock.Now(), skew.Milliseconds(); (i != 2 && got != 0) || (i == 2 && got != max(want, 0)) {
					t.Errorf("%v, jumps %v: the clock of %s is %d ms ahead", skew, jumps, n.Name, got)
				}
				if n.Clock.Corrected() != 0 {
					t.Errorf("%v, jumps %v: %s was slewed", skew, jumps, n.Name)
				}
			}
			s.Nodes[2].Skew = 0
			s.Run(noticed)
			if s.Nodes[2].Clock.Skewed() || s.Nodes[2].Clock.Now() != s.Nodes[0].Clock.Now() {
				t.Errorf("%v, jumps %v: skewed for ever", skew, jumps)
			}
		}
	}
}

// TestSimPausedMachine: monotonic time stands still while it is paused. Soon afterwards the
// controller has the time of its peers, and writes again. One of a pair has it if its wall clock
// was set, too.
func TestSimPausedMachine(t *testing.T) {
	for nodes, pause := range map[int]time.Duration{2: time.Hour, 3: 6 * time.Second, 4: time.Hour} {
		s := sim.New(sim.Config{Seed: 1, Size: nodes})
		s.Run(time.Minute)
		n := s.Nodes[nodes-1]
		if nodes == 2 {
			n.Clock.Wall = s.Nodes[0].Clock.Now
		}
		s.Pause(n.Slot)
		s.Run(pause)
		n.Born += pause
		s.Resume(n.Slot)
		s.Run(2 * time.Second)
		if off := n.Clock.Now() - s.Nodes[0].Clock.Now(); n.Clock.Skewed() || off < -10 || off > 10 {
			t.Errorf("2 s after a pause of %v the clock is %d ms ahead; skewed: %v", pause, off, n.Clock.Skewed())
		}
		s.Run(time.Minute)
		for _, n := range s.Nodes {
			if n.Clock.Skewed() {
				t.Errorf("%s is skewed after all", n.Name)
			}
		}
	}
}

// TestSimMostClocksJumpAhead: the correct clock follows them ahead, and back.
func TestSimMostClocksJumpAhead(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 3})
	for _, skew := range []time.Duration{time.Hour, 0} {
		s.Nodes[0].Skew, s.Nodes[1].Skew = skew, skew
		s.Run(2*hlc.OffsetTurn + 2*time.Second)
		for _, n := range s.Nodes {
			if off := n.Clock.Now() - s.Nodes[0].Clock.Now(); n.Clock.Skewed() || off < -10 || off > 10 {
				t.Errorf("others ahead by %v: %s is by %d ms; skewed: %v", skew, n.Name, off, n.Clock.Skewed())
			}
		}
	}
}

// TestSimLateDigestsAreNoSkew: a busy machine delays digests by seconds, which is not clock skew.
func TestSimLateDigestsAreNoSkew(t *testing.T) {
	s := sim.New(sim.Config{Seed: 1, Size: 3})
	s.Run(2 * time.Second)
	busy := s.Nodes[0]
	s.Intercept = func(n *sim.Node, from uint64, kind byte, body []byte) bool {
		if n != busy || kind != wire.FrameDigest || s.Now/time.Second%4 == 0 {
			return false
		}
		n.Later(7*time.Second, func() { n.Core.Step(from, kind, body) })
		return true
	}
	for range 600 {
		s.Run(100 * time.Millisecond)
		if busy.Clock.Skewed() {
			t.Fatal("taken for skewed")
		}
	}
	if by := busy.Clock.Corrected(); by != 0 {
		t.Errorf("slewed by %d ms", by)
	}
}
