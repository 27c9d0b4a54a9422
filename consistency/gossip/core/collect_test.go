package core_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/collect"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/peers"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

func TestSimAllCollectTombstones(t *testing.T) {
	attunetest.Slow(t)
	levels(t, func(t *testing.T, causal bool) {
		for _, nodes := range []int{1, 2, 3, 7, 20} {
			n := newGCNet(t, sim.Config{Seed: 1, Size: nodes, Causal: causal, Delay: 2 * time.Millisecond}, nil)
			n.set(0, "kept", "value")
			count := 500
			if nodes == 1 && !causal && !attunetest.RaceDetector {
				count = 80_000
			}
			n.fill(count)
			full := n.Nodes[0].Replica.Stats().IndexBytes
			n.Run(500 * time.Millisecond)
			if n.tombstones() == 0 {
				t.Fatal("no tombstones to collect")
			}
			n.eventually(20*time.Second, "nothing dead is left", n.forgotten)
			for _, m := range n.Nodes {
				if st := m.Replica.Stats(); st.Items != 1 || (count > 500 && st.IndexBytes > full/2) {
					t.Errorf("%d items, %d bytes of index, and %d when it was full", st.Items, st.IndexBytes, full)
				}
				if m.Core.Status().Collect.Aborted > 0 {
					t.Errorf("%d collections failed: %s", m.Core.Status().Collect.Aborted, m.Core.Status().Collect.Waits)
				}
			}
		}
	})
}

// Expiry, eviction and a flush leave entries to collect, too.
func TestSimAllKindsOfTombstonesAreCollected(t *testing.T) {
	n := newGCNet(t, sim.Config{Seed: 1, Size: 3}, nil)
	for i := range 30 {
		key := fmt.Sprint("k", i)
		n.Nodes[i%3].Do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte(key)}, Value: []byte("v"), Exptime: int64(i % 2)})
	}
	n.Run(time.Second)
	for i := range 10 {
		n.Nodes[i%3].Evict(fmt.Sprint("k", 2*i))
	}
	n.eventually(30*time.Second, "nothing dead is left", func() bool {
		for _, m := range n.Nodes {
			m.Replica.Free(m.Clock.Now(), 1000)
		}
		return n.forgotten() && n.Nodes[0].Replica.Len() == 5
	})
	// Items older than the horizon are evicted just as it is committed.
	for i := 20; i < 30; i += 2 {
		n.Nodes[i%3].Evict(fmt.Sprint("k", i))
		n.Run(300 * time.Millisecond)
	}
	n.eventually(30*time.Second, "the evicted are forgotten", func() bool { return n.forgotten() && n.Nodes[0].Replica.Len() == 0 })
}

// TestSimAbsentMembersAreWaitedFor: tombstones are kept until they return, or never will.
func TestSimAbsentMembersAreWaitedFor(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for _, back := range []string{"healed", "restarted", "left"} {
			n := newGCNet(t, sim.Config{Seed: 2, Size: 3, Causal: causal}, nil)
			n.set(0, "k", "old")
			n.Run(time.Second)
			if back == "healed" {
				n.Partition(sim.Between(2))
			} else {
				n.Crash(2)
			}
			n.Run(3 * time.Second)
			n.Nodes[0].Delete("k")
			n.mustRun(time.Minute)
			if n.Nodes[0].Replica.Stats().Tombstones != 1 || n.Nodes[1].Replica.Stats().Tombstones != 1 {
				t.Fatalf("%s: the tombstone is gone while a member was away", back)
			}
			switch back {
			case "healed":
				n.Partition(nil)
			case "restarted":
				n.Restart(2)
			case "left":
				n.Leave(2)
			}
			n.eventually(30*time.Second, "nothing dead is left", n.forgotten)
			for _, v := range n.shows("k") {
				if v != "" {
					t.Errorf("%s: it is back", back)
				}
			}
		}
	})
}

// expelled has a member return that was absent for too long.
func expelled(t testing.TB, causal bool, tune func(o *core.Options)) *gcNet {
	n := newGCNet(t, sim.Config{Seed: 3, Size: 3, Causal: causal}, func(o *core.Options) {
		o.TombstoneMaxAge = 20 * time.Second
		if tune != nil {
			tune(o)
		}
	})
	n.set(0, "deleted", "old")
	n.set(0, "replaced", "old")
	n.set(0, "kept", "kept")
	n.set(0, "struck", "old")
	n.Run(time.Second)
	n.Partition(sim.Between(2))
	n.Run(3 * time.Second)
	n.Nodes[0].Delete("deleted")
	n.set(1, "replaced", "new")
	n.set(2, "early", "of the one away")
	n.Nodes[2].Delete("struck")
	for _, m := range n.Nodes {
		m.Core.State().Ring.Limit = 1 // else the updates would still be sent to it
	}
	n.set(0, "other", "v")
	n.set(1, "other", "v")
	n.Run(50 * time.Second)
	n.set(2, "late", "of the one away")
	n.Run(500 * time.Millisecond)
	return n
}

func TestSimExpelledMemberBringsNothingBack(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		n := expelled(t, causal, nil)
		if n.Nodes[0].Replica.Stats().Tombstones != 0 {
			t.Fatal("it was not expelled")
		}
		if n.Nodes[2].Replica.Index.Collected() >= n.Nodes[0].Replica.Index.Collected() {
			t.Error("a minority has collected as well")
		}
		n.Partition(nil)
		n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
		n.mustRun(20 * time.Second)
		n.wantShown("deleted", "", "", "")
		n.wantShown("replaced", "new", "new", "new")
		n.wantShown("kept", "kept", "kept", "kept")
		n.wantShown("early", "", "", "")
		n.wantShown("late", "of the one away", "of the one away", "of the one away")
		n.wantShown("struck", "", "", "") // a delete of a fully replicated item is not lost
		if st := n.Nodes[2].Core.Status(); st.Collect.Lagging || st.Reconcile.Obsolete != 2 {
			t.Errorf("behind %v, %d items dropped, want the two that no other member had", st.Collect.Lagging, st.Reconcile.Obsolete)
		}
	})
}

// The peers apply the late removal, and reject the set that follows it. They then have an older entry for the key.
func TestSimExpelledMemberDropsARejectedSet(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for _, removal := range []attune.Op{{Verb: attune.Delete}, {Verb: attune.Set, Value: []byte("brief"), Exptime: 1}} {
			n := newGCNet(t, sim.Config{Seed: 3, Size: 3, Causal: causal}, func(o *core.Options) { o.TombstoneMaxAge = 20 * time.Second })
			n.set(0, "k", "old")
			n.Run(time.Second)
			n.Partition(sim.Between(2))
			n.set(0, "something to collect", "v")
			n.Nodes[0].Delete("something to collect")
			removal.Key.Text = []byte("k")
			n.Nodes[2].Do(removal)
			n.set(2, "k", "rejected")
			n.Run(50 * time.Second)
			n.Partition(nil)
			n.eventually(10*time.Second, "it has the horizon", func() bool { return n.Nodes[2].Replica.Index.Collected() != 0 })
			n.Run(3 * time.Second)
			n.wantShown("k", "", "", "")
		}
	})
}

// The checks detect a missing floor.
func TestSimWithoutTheFloorTheDeletedComeBack(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		n := expelled(t, causal, func(o *core.Options) { o.Collect.Faults.NoHorizon = true })
		n.Partition(nil)
		n.Run(30 * time.Second)
		if n.wrong == "" {
			t.Errorf("nothing was seen: %q", n.shows("deleted"))
		}
	})
}

// TestSimExpiredReplacementKeepsTheOldAway: a value with a ttl replaced one that a member still
// has; it expired, and is collected.
func TestSimExpiredReplacementKeepsTheOldAway(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for _, away := range []time.Duration{5 * time.Second, time.Minute} { // the latter is expelled
			n := newGCNet(t, sim.Config{Seed: 4, Size: 3, Causal: causal}, func(o *core.Options) { o.TombstoneMaxAge = 20 * time.Second })
			n.set(0, "k", "old")
			n.Run(time.Second)
			n.Partition(sim.Between(2))
			n.Run(2 * time.Second)
			n.Nodes[0].Do(attune.Op{Verb: attune.Set, Key: attune.Key{Text: []byte("k")}, Value: []byte("new"), Exptime: 1})
			n.mustRun(away)
			n.Partition(nil)
			n.eventually(40*time.Second, "they agree, and forget", func() bool {
				for _, m := range n.Nodes {
					m.Replica.Free(m.Clock.Now(), 100)
				}
				return n.forgotten() && n.Nodes[0].Replica.Len() == 0
			})
			n.mustRun(20 * time.Second)
			n.wantShown("k", "", "", "")
		}
	})
}

// starved is a member whose write has not reached its peers when the horizon is due.
func starved(t testing.TB, causal bool, tune func(o *core.Options)) *gcNet {
	n := newGCNet(t, sim.Config{Seed: 5, Size: 3, Causal: causal}, tune)
	n.fill(10)
	n.eventually(20*time.Second, "nothing dead is left", n.forgotten)
	n.set(0, "k", "old")
	n.Run(time.Second)
	n.Nodes[0].Delete("k")
	n.Run(100 * time.Millisecond)
	stop := n.Now + 10*time.Second
	slow := n.Nodes[2].ID
	n.Intercept = func(m *sim.Node, from uint64, kind byte, _ []byte) bool {
		return from == slow && n.Now < stop && (kind == wire.FrameUpdates || kind == wire.FrameCellsOf || kind == wire.FrameRecords)
	}
	n.set(2, "k", "new")
	n.Run(9 * time.Second)
	return n
}

func TestSimCollectionWaitsForEverythingOlder(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		n := starved(t, causal, nil)
		if n.Nodes[0].Core.Status().Collect.Runs > 0 && n.Nodes[0].Replica.Stats().Tombstones == 0 {
			t.Error("the tombstone is gone, and not everything that is older is here")
		}
		n.eventually(20*time.Second, "they agree, and forget", n.forgotten)
		n.wantShown("k", "new", "new", "new")
	})
}

// The checks detect a collection that does not wait.
func TestSimWithoutWaitingWritesAreLost(t *testing.T) {
	n := starved(t, false, func(o *core.Options) { o.Collect.Faults.NoWaiting = true })
	n.Run(20 * time.Second)
	if got := n.shows("k"); got[0] == "new" {
		t.Errorf("it is not lost: %q", got)
	}
}

// orphaned has a controller that sent a delete, but no earlier update, to one peer and then
// crashed: no version vector covers the delete.
func orphaned(t testing.TB, tune func(o *core.Options)) *gcNet {
	n := newGCNet(t, sim.Config{Seed: 6, Size: 4}, tune)
	n.set(0, "k", "old")
	n.Run(5 * time.Second)
	dying := n.Nodes[3]
	drop := true
	n.Intercept = func(m *sim.Node, from uint64, kind byte, _ []byte) bool {
		if kind == wire.FrameCells {
			// Only those of a collection pass: reconciliation would repair it in an idle cluster.
			return !slices.ContainsFunc(n.Live(), func(o *sim.Node) bool { return o.ID == from && o.Core.Status().Collect.Pulls > 0 })
		}
		return from == dying.ID && kind == wire.FrameUpdates && (drop || m.Slot != 1)
	}
	n.set(3, "lost", "v")
	n.Run(20 * time.Millisecond)
	drop = false
	dying.Delete("k")
	n.Run(50 * time.Millisecond)
	n.Leave(3)
	for i := range 200 {
		n.set(i%3, "busy", strconv.Itoa(i))
		n.Run(100 * time.Millisecond)
	}
	return n
}

func TestSimUpdatesOfDepartedMembersAreGathered(t *testing.T) {
	n := orphaned(t, nil)
	n.wantShown("k", "", "", "")
	n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
}

func TestSimWithoutGatheringUpdatesAreLost(t *testing.T) {
	n := orphaned(t, func(o *core.Options) { o.Collect.Faults.NoGathering = true })
	if got := n.shows("k"); got[0] == "" {
		t.Errorf("nothing is left over: %q", got)
	}
}

// TestSimCollectsUnderLoad: with writes everywhere all the time no two members ever hold the same
// data, and members join and leave.
func TestSimCollectsUnderLoad(t *testing.T) {
	attunetest.Slow(t)
	for nodes, within := range map[int]time.Duration{
		4:  10 * time.Second,
		20: 45 * time.Second, // gathering is slow: all reconcile with one member, which serves few at a time
	} {
		if attunetest.RaceDetector && nodes > peers.FullMesh {
			continue
		}
		n := newGCNet(t, sim.Config{Seed: 7, Size: nodes, Delay: 5 * time.Millisecond, Loss: 0.01}, nil)
		dead := 0
		for step := range 12_000 {
			m := n.Nodes[step%nodes]
			key := fmt.Sprint("k", step)
			if m.Core != nil && m.Synced() {
				m.Set(key, []byte("v"))
				m.Delete(key)
				dead++
			}
			switch step {
			case 3000:
				n.Leave(nodes - 1)
			case 6000:
				n.Restart(nodes - 2)
			}
			n.Run(5 * time.Millisecond)
		}
		first := n.coordinator()
		if c := first.Core.Status().Collect; c.LastRun < first.Clock.Mono()-within {
			t.Errorf("%d nodes: the last horizon was at %v of %v; waits for %q", nodes, c.LastRun, first.Clock.Mono(), c.Waits)
		}
		if left := first.Replica.Stats().Tombstones; left > int64(within/(5*time.Millisecond)) {
			t.Errorf("%d nodes: %d of %d tombstones are kept", nodes, left, dead)
		}
		t.Logf("%d nodes: %s", nodes, n.sum())
		n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
	}
}

// TestSimCoordinatorDiesHalfway: at any step, permanently or returning with its data.
func TestSimCoordinatorDiesHalfway(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for step := collect.StepPrepare; step <= collect.StepCommit; step++ {
			for _, heals := range []bool{false, true} {
				n := newGCNet(t, sim.Config{Seed: uint64(step), Size: 4, Causal: causal}, func(o *core.Options) { o.TombstoneMaxAge = 10 * time.Second })
				n.set(0, "k", "old")
				n.Run(5 * time.Second)
				first := n.coordinator()
				died := false
				n.Intercept = func(m *sim.Node, from uint64, kind byte, body []byte) bool {
					if died && from == first.ID && !heals {
						return true
					}
					if kind != wire.FrameGC || body[0] != step || died || (from != first.ID && m != first) {
						return false
					}
					died = true // the peers' frames of this step are dropped
					if heals {
						n.Partition(func(from, to int) bool { return (from == first.Slot) != (to == first.Slot) })
					} else {
						n.After(0, func() { n.Leave(first.Slot) })
					}
					return step != collect.StepCommit // which one gets
				}
				n.Nodes[1].Delete("k")
				n.eventually(20*time.Second, "the coordinator died", func() bool { return died })
				n.mustRun(25 * time.Second) // its peers continue without it
				for _, m := range n.Live() {
					if m != first && m.Replica.Stats().Tombstones != 0 {
						t.Errorf("step %d, heals %v: %s still has a tombstone; waits for %q", step, heals, m.Name, m.Core.Status().Collect.Waits)
					}
				}
				n.Partition(nil)
				n.eventually(30*time.Second, "they agree, and forget", n.forgotten)
			}
		}
	})
}

// A commit that is lost is learnt from a digest.
func TestSimLostCommitIsLearntFromDigests(t *testing.T) {
	n := newGCNet(t, sim.Config{Seed: 8, Size: 3}, nil)
	n.Intercept = func(m *sim.Node, from uint64, kind byte, body []byte) bool {
		return kind == wire.FrameGC && body[0] == collect.StepCommit
	}
	n.fill(100)
	n.eventually(20*time.Second, "nothing dead is left", n.forgotten)
	for _, m := range n.Nodes {
		if m.Core.Status().Reconcile.Done > 0 {
			t.Error("it took a reconciliation")
		}
	}
}

func TestSimNoVersionIsIssuedBelowAPromise(t *testing.T) {
	n := newGCNet(t, sim.Config{Seed: 9, Size: 3}, nil)
	n.Intercept = func(m *sim.Node, from uint64, kind byte, body []byte) bool {
		return kind == wire.FrameGC && body[0] == collect.StepCover // the promise is all there is
	}
	n.fill(10)
	n.eventually(20*time.Second, "a promise is given", func() bool { return n.Nodes[0].Core.Status().Collect.Promised != 0 })
	for _, m := range n.Nodes {
		horizon := m.Core.Status().Collect.Promised
		m.Skew = -time.Hour
		if v := n.set(m.Slot, fmt.Sprint("slow", m.Slot), "v"); v <= horizon {
			t.Errorf("version %d, and promised none up to %d", v, horizon)
		}
	}
}

// TestSimTooManyTombstonesExpelSooner: memory must not fill with them. The larger part of a cluster
// expels the smaller one then, which drops its tombstones without a horizon.
func TestSimTooManyTombstonesExpelSooner(t *testing.T) {
	n := newGCNet(t, sim.Config{Seed: 11, Size: 3}, func(o *core.Options) { o.Collect.MaxTombstones = 1000 })
	n.set(0, "k", "old")
	n.fill(100)
	n.Run(5 * time.Second)
	n.Partition(sim.Between(2))
	n.Nodes[0].Delete("k")
	for i := range 3000 {
		slot := 2 * (i % 2)
		key := fmt.Sprint("k", i)
		n.Nodes[slot].Set(key, []byte("v"))
		n.Nodes[slot].Delete(key)
	}
	n.mustRun(20 * time.Second)
	for _, slot := range []int{0, 2} {
		if n.Nodes[slot].Replica.Stats().Tombstones < 1000 {
			t.Fatal("expelled too early")
		}
	}
	n.eventually(3*time.Minute, "both sides forget", func() bool { return n.tombstones() == 0 })
	n.set(0, "of the majority", "v")
	n.set(2, "of the minority", "v")
	n.set(0, "last", "v")
	n.Nodes[0].Delete("last") // there is something to collect
	n.mustRun(3 * time.Second)
	n.set(2, "newest", "v")
	n.Partition(nil)
	n.eventually(time.Minute, "they agree, and forget", n.forgotten)
	n.wantShown("k", "", "", "")
	n.wantShown("of the majority", "v", "v", "v")
	n.wantShown("of the minority", "", "", "")
	n.wantShown("newest", "v", "v", "v")
}
