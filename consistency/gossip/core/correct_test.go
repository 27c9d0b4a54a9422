package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/sim"
)

// After a long partition, the owner lacks updates that no ring has. At causal it holds the later ones back, until a
// reconciliation replaces them.
func TestSimCatchingUpUndoesNoSetOrDelete(t *testing.T) {
	for _, causal := range []bool{false, true} {
		s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: causal, Boot: ringsOf(16 << 10)})
		owner, writer := s.Nodes[0], s.Nodes[1]
		writer.Set("reset", []byte("old"))
		writer.Set("deleted", []byte("old"))
		s.Run(2 * time.Second)
		s.Partition(sim.Between(1))
		for i := range 100 {
			writer.Set(fmt.Sprint(i), make([]byte, 500))
			s.Run(50 * time.Millisecond)
		}
		writer.Set("reset", []byte("new"))
		writer.Delete("deleted")
		s.Run(time.Millisecond)
		for _, key := range []string{"reset", "deleted"} {
			owner.Do(attune.Op{Verb: attune.Replace, Key: attune.Key{Text: []byte(key)}, Value: []byte("stale")})
		}
		s.Partition(nil)
		s.Run(10 * time.Second)

		for _, n := range s.Nodes {
			reset, _ := n.Get("reset")
			deleted, _ := n.Get("deleted")
			if string(reset) != "new" || deleted != nil {
				t.Errorf("causal %v: %s has %q and %q", causal, n.Name, reset, deleted)
			}
		}
	}
}
