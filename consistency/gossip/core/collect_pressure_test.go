package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/test/attunetest"
)

// tombstoneShare is how many tombstones fill the share of a node of newPressedNet.
const tombstoneShare = 1000

// newPressedNet returns three nodes with the usual intervals, whose tombstones would last ten seconds or more.
func newPressedNet(t *testing.T, causal bool) *gcNet {
	c := sim.Config{Seed: 5, Size: 3, Causal: causal, Delay: 2 * time.Millisecond, Skew: 100 * time.Millisecond}
	return newGCNet(t, c, func(o *core.Options) {
		o.MaxSkew, o.Collect.Every = 5*time.Second, 0
		o.Collect.Share = tombstoneShare
	})
}

// churn has the first two nodes set and delete a thousand new keys a second. It returns the most tombstones that the
// first node had.
func (n *gcNet) churn(d time.Duration) (most int64) {
	for end := n.Now + d; n.Now < end; n.mustRun(10 * time.Millisecond) {
		for i := range 10 {
			key := fmt.Sprint(n.Now, i)
			n.Nodes[i%2].Set(key, []byte("v"))
			n.Nodes[i%2].Delete(key)
		}
		most = max(most, n.Nodes[0].Replica.Index.Tombstones())
	}
	return most
}

func TestSimTombstonesStayWithinTheirShare(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		n := newPressedNet(t, causal)
		n.set(2, "kept", "value")
		if most := n.churn(15 * time.Second); most > tombstoneShare {
			t.Errorf("%d tombstones; %s", most, n.sum())
		}
		for _, m := range n.Nodes {
			if st := m.Core.Status().Collect; st.Runs > 35 || st.Pulls > 0 {
				t.Errorf("%s: want an agreement for each half of the share, and no reconciliation: %+v", m.Name, st)
			}
		}
		n.eventually(30*time.Second, "nothing dead is left", n.forgotten)
		n.wantShown("kept", "value", "value", "value")
	})
}

// Whichever member issues old versions, they stay above the horizon. That member refuses recent horizons,
// and tombstones must still be collected at the usual age.
func TestSimPressureSparesOldVersions(t *testing.T) {
	for slot := range 3 {
		n := newPressedNet(t, false)
		filler := n.Nodes[slot]
		for range 15 {
			if old := filler.Core.Before(); old <= filler.Replica.Index.Collected() {
				t.Fatalf("at %v, %s issues a version below its horizon", n.Now, filler.Name)
			}
			n.churn(time.Second)
		}
		if most := n.churn(5 * time.Second); most < 10_000 || most > 11_500 {
			t.Errorf("%d tombstones, want those of ten seconds; %s", most, n.sum())
		}
		n.eventually(30*time.Second, "they are collected after the load, when no agreement is urgent", n.forgotten)
	}
}

// What an expelled member wrote in the last seconds before its return survives, also under pressure.
func TestSimPressureSparesAnExpelledMember(t *testing.T) {
	n := newPressedNet(t, false)
	for _, m := range n.Nodes {
		m.Core.Tune(core.Tuning{MaxSkew: 5 * time.Second, TombstoneMaxAge: 5 * time.Second})
	}
	n.Partition(sim.Between(2))
	n.churn(12 * time.Second)
	if n.Nodes[0].Core.Status().Collect.Expulsions != 1 {
		t.Fatalf("it was not expelled: %s", n.sum())
	}
	n.set(2, "late", "value")
	n.churn(3 * time.Second)
	n.Partition(nil)
	n.eventually(time.Minute, "they agree, and forget", n.forgotten)
	n.wantShown("late", "value", "value", "value")
}

// Tombstones that would take more than half of the memory limit expel an absent member long before TombstoneMaxAge.
func TestSimTombstonesThatOverflowExpel(t *testing.T) {
	for limit, expulsions := range map[int64]uint64{256 << 10: 1, 64 << 20: 0} {
		n := newPressedNet(t, false)
		for _, m := range n.Nodes {
			m.Replica.Resize(limit, 0)
		}
		n.Crash(2)
		n.churn(5 * time.Second)
		n.mustRun(40 * time.Second)
		if got := n.Nodes[0].Core.Status().Collect.Expulsions; got != expulsions {
			t.Errorf("limit %d: %d expulsions", limit, got)
		}
	}
}

// The tombstones of two members of five overflow again and again, while the other three have nothing to collect.
func TestSimMinorityShedsItsTombstones(t *testing.T) {
	attunetest.Slow(t)
	levels(t, func(t *testing.T, causal bool) {
		const limit = 10_000
		c := sim.Config{Seed: 5, Size: 5, Causal: causal, Delay: 2 * time.Millisecond}
		n := newGCNet(t, c, func(o *core.Options) { o.Collect.MaxTombstones, o.RingBytes = limit, 64<<10 })
		n.set(0, "old", "v")
		n.mustRun(5 * time.Second)
		n.fill(10)
		n.eventually(20*time.Second, "the horizon passes the old item", n.forgotten)
		n.Nodes[0].Set("recent", []byte("v")) // it may return, so only its convergence is checked
		n.mustRun(time.Second)
		n.Partition(func(from, to int) bool { return (from < 2) != (to < 2) })
		n.set(4, "of the majority", "v")
		n.set(0, "of the minority", "v")
		n.Nodes[0].Delete("old")
		n.Nodes[0].Delete("recent")
		n.churn(45 * time.Second)
		if most := n.churn(45 * time.Second); most > limit*11/10 {
			t.Errorf("%d tombstones; %s", most, n.sum())
		}
		n.Partition(nil)
		n.eventually(time.Minute, "they agree, and forget", n.forgotten)
		n.wantShown("of the majority", "v", "v", "v", "v", "v")
		n.wantShown("of the minority", "v", "v", "v", "v", "v")
		n.wantShown("old", "", "", "", "", "")
	})
}
