package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/internal/resource/budget"
	"github.com/attunekv/attune/internal/resource/pressure"
)

const windowValue = 16 << 10

// shardOf returns the three members of one of so many shards. Only the first has the budget b.
func shardOf(b *budget.Budget, shards int) *sim.Net {
	for b.Shards() < shards {
		b.AddShard()
	}
	withBudget := func(n *sim.Node, o *core.Options) {
		if n.Slot == 0 {
			o.Budget = b
		}
	}
	s := sim.New(sim.Config{Seed: 1, Size: 3, Boot: withBudget})
	s.Run(time.Second)
	return s
}

// fillWindow writes until the window is full, and returns how many bytes of values that took.
func fillWindow(n *sim.Node) (written int) {
	const enough = 16 << 20
	for n.Core.Flush(); n.Core.Room().Bytes > 0 && written < enough; n.Core.Flush() {
		n.Set(fmt.Sprint("k", written), bytesOf(windowValue))
		written += windowValue
	}
	return written
}

// The window has the size that docs/design/admission.md names, and opens again when the peers have acknowledged it.
func TestSimSizeOfTheWindow(t *testing.T) {
	for shards, want := range map[int]int{1: 3584<<10 - windowValue, 16: 1792 << 10} { // the overhead of updates counts
		s := shardOf(budget.New(256<<20), shards)
		n := s.Nodes[0]
		if written := fillWindow(n); written != want {
			t.Errorf("%d shards: the window is full after %d bytes, want %d", shards, written, want)
		}
		s.Run(100 * time.Millisecond)
		if n.Core.Room().Bytes <= 0 {
			t.Errorf("%d shards: the window is still full", shards)
		}
	}
}

// While one shard has borrowed all that it may, the others have their shares and no more.
func TestSimShardsDivideTheWindow(t *testing.T) {
	const shards, share = 16, 3584 << 10 / 16
	b := budget.New(256 << 20)
	busy, other := shardOf(b, shards), shardOf(b, shards)
	fillWindow(busy.Nodes[0])
	if written := fillWindow(other.Nodes[0]); written != share {
		t.Errorf("the window of the second shard is full after %d bytes, want %d", written, share)
	}
	busy.Run(100 * time.Millisecond)
	other.Nodes[0].Core.ReturnMemory()
	if used := b.Windows.Used(); used != 0 {
		t.Errorf("%d bytes of windows are not returned", used)
	}
}

// While the connections of a member are busy for a moment, another one writes more than the rings hold. The updates
// that the first has not sent yet must stay in its ring, or its peers would have to reconcile.
func TestSimUnsentUpdatesOutlastAFloodOfOthers(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		busy := false
		s := sim.New(sim.Config{Seed: 1, Size: 3, Causal: causal, Boot: func(n *sim.Node, o *core.Options) {
			o.Budget = budget.New(32 << 20)
			o.Busy = func(uint64) bool { return busy && n.Slot == 0 }
		}})
		s.Run(time.Second)
		a, b, c := s.Nodes[0], s.Nodes[1], s.Nodes[2]
		busy = true
		a.Set("unsent", bytesOf(1))
		for range 300 {
			for range 4 {
				b.Set("flood", bytesOf(windowValue))
			}
			s.Run(time.Millisecond)
		}
		busy = false
		s.Run(100 * time.Millisecond)
		if seqOf(b.Core, a.ID) != 1 || seqOf(c.Core, a.ID) != 1 {
			t.Error("the update has not arrived")
		}
	})
}

// Values that exceed the windows of some shards take the room of all, until peers have them.
func TestSimLargeValuesTakeTheRoomOfAllShards(t *testing.T) {
	const size = 4 << 20
	b := budget.New(256 << 20)
	first, second, idle := shardOf(b, 16), shardOf(b, 16), shardOf(b, 16).Nodes[0].Core
	first.Nodes[0].Set("large", bytesOf(size))
	if idle.Room().Bytes <= 0 {
		t.Error("one value has taken the room of another shard")
	}
	second.Nodes[0].Set("large", bytesOf(size))
	if room := idle.Room(); room != (pressure.Room{Reason: pressure.Peer}) {
		t.Errorf("after two values another shard has %+v", room)
	}
	first.Run(100 * time.Millisecond)
	second.Nodes[0].Core.ReturnMemory()
	if used := b.Windows.Used() + b.Log.Used(); used != 0 || idle.Room().Bytes <= 0 {
		t.Errorf("%d bytes are not returned, and another shard has %+v", used, idle.Room())
	}
}
