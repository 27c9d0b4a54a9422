package state

import (
	"slices"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// A touch that was held back takes effect with a transfer. It must not revive an item that was deleted meanwhile.
func TestInstallRevivesNothing(t *testing.T) {
	ms := newMembers(t, true)
	here, owner := ms[0], ms[1]
	here.do(attune.Set, "k", 1)
	exchange(ms)
	here.do(attune.Delete, "k", 0)

	missed := owner.do(attune.Set, "other", 2)
	transfer := &Transfer{Vector: []wire.Dependency{{Origin: owner.ID, Seq: owner.Written()}}}
	owner.do(attune.Touch, "k", 0)
	transfer.Need = []wire.Dependency{{Origin: owner.ID, Seq: owner.Written()}}
	touch := here.lacksOf(owner)[1]
	here.Receive(frameOf(touch))
	between, _ := here.Between(transfer)
	if between.Count != 1 {
		t.Fatalf("%d updates are held back, want the touch", between.Count)
	}

	missed.Key = here.key("other")
	here.Install(transfer, slices.Values([]attune.Change{missed}), between, 0)
	if here.flags("other") != 2 {
		t.Error("the entry of the transfer is missing")
	}
	if here.flags("k") != 0 {
		t.Error("the deleted item is back")
	}
}
