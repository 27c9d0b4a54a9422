package core_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/state"
)

// The cluster goes on during each pause of a large install, which so takes seconds.
func TestSimLargeInstallIsMadeInSteps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const items = 20_000
		s := sim.New(sim.Config{Seed: 1, Size: 2, Causal: true})
		s.Run(time.Second)
		source, late := s.Nodes[0], s.Nodes[1]
		s.Partition(sim.Between(1))
		for i := range items {
			source.Set(fmt.Sprint(i), []byte("v"))
		}
		s.Run(5 * time.Second)
		forget(source)
		s.Partition(nil)

		pauses, installed, ready := 0, 0, true
		late.Core.OnPause(func() {
			pauses++
			if step := late.Replica.Len() - installed; step > state.InstallStep {
				t.Errorf("%d entries were installed in one hold of the mutex", step)
			}
			installed = late.Replica.Len()
			go func() {
				late.Core.Evict(attune.Key{}, attune.AnyVersion)
				if late.Replica.Index.Installing() != nil {
					t.Error("a change has not waited for the install")
				}
			}()
			synctest.Wait()
			source.Set(fmt.Sprint("later", pauses), []byte("v"))
			s.Run(200 * time.Millisecond)
			if held, seq := late.Core.Status().State.Held, seqOf(late.Core, source.ID); held != pauses || seq != 0 {
				t.Errorf("pause %d: %d updates are held back, and %d acknowledged", pauses, held, seq)
			}
			seen := source.Core.Status().Peers[0]
			if seen.Heard > peers.IdleEvery {
				t.Errorf("pause %d: the last digest is %v old", pauses, seen.Heard)
			}
			ready = seen.Ready
		})
		s.Until(time.Minute, 100*time.Millisecond, func() bool { return pauses > 0 })
		synctest.Wait()
		if pauses < items/state.InstallStep || ready {
			t.Errorf("%d pauses; still an owner of keys in the last one: %v", pauses, ready)
		}
		s.Run(20 * time.Second)
		if !s.Agreed() || !sketchIsRight(late.Core) || !source.Core.Status().Peers[0].Ready {
			t.Errorf("after the install: %+v", source.Core.Status().Peers[0])
		}
	})
}
