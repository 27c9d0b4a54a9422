package core_test

import (
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/sim"
)

// All members write in the same two ticks. A rounded unique may stand for at most one of these versions.
func TestRoundedUniquesAreNeverConfused(t *testing.T) {
	for size := 2; size <= 18; size++ {
		s := sim.New(sim.Config{Seed: uint64(size), Size: size})
		s.Run(10 * time.Second)
		now := hlc.VersionAt(s.Nodes[0].Clock.Now())
		accepts := func(it attune.Item) bool {
			op := &attune.Op{Verb: attune.Set, Mode: attune.IfCAS, Compare: hlc.Rounded(it.CAS)}
			return s.Nodes[0].Core.Unrounded(op, &it).Compare == it.CAS
		}
		accepted := make(map[uint64]bool)
		for _, tick := range []attune.Version{now, now + hlc.Nodes} {
			for _, n := range s.Nodes {
				unique := uint64(tick) | n.Clock.Node
				if !accepts(attune.Item{CAS: unique, Stored: now + 1<<30}) { // as for a set that was issued again
					continue
				}
				if accepted[hlc.Rounded(unique)] {
					t.Errorf("%d members: %d is confused", size, unique)
				}
				accepted[hlc.Rounded(unique)] = true
			}
		}
		if size <= hlc.RoundedNodes(now) && len(accepted) != 2*size {
			t.Errorf("%d members: only %d are accepted", size, len(accepted))
		}
		if accepts(attune.Item{CAS: 1<<58 + 1, Stored: now}) || accepts(attune.Item{CAS: 1<<62 + 1, Stored: now}) {
			t.Error("a unique that a client has chosen is rounded")
		}
	}
}
