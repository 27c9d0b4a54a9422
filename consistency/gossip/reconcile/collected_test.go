package reconcile

import (
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/wire"
	"github.com/attunekv/attune/replica"
)

// The log of a peer still has the set of an item whose tombstone was collected. It arrives after the comparison, and the
// vector of the source then covers the removal.
func TestOldUpdateDuringAPullRevivesNoItem(t *testing.T) {
	for _, causal := range []bool{false, true} {
		s := newPair(t, causal)
		source, puller := s.source.state, s.puller.state
		s.source.set("removed", []byte("v"))
		update := wire.AppendUpdate([]byte{0}, wire.Update{}, source.Ring.At(source.Ring.Find(sourceID, 1)))
		key := attune.Key{Hash: source.Replica.Hash([]byte("removed"))}
		version := source.Replica.Peek(key, false).Version
		source.MergeAll(func(yield func(attune.Change) bool) {
			yield(attune.Change{Key: key, Item: attune.Item{Deleted: true, Version: version}, Prior: version})
		}, version)
		source.SetHorizon(version)
		s.source.set("other", []byte("v"))
		s.intercept = func(kind byte, _ []byte) bool {
			if kind == wire.FrameWant {
				puller.Receive(update)
			}
			return false
		}
		s.mustSync()
		if puller.Replica.InspectIndex(key).State == replica.Present {
			t.Errorf("the item has returned; causal: %v", causal)
		}
	}
}

func TestPullThatChangesNothingDelaysOnlyItsSource(t *testing.T) {
	s := newPair(t, false)
	s.mustSync()
	const otherID = 3
	s.puller.plan(&peers.Peer{ID: sourceID}, s.now)
	s.puller.plan(&peers.Peer{ID: otherID}, s.now)
	if s.puller.source != otherID {
		t.Errorf("a pull from %d is planned", s.puller.source)
	}
}
