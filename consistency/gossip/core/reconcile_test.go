package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/consistency/gossip/hlc"
	"github.com/attunekv/attune/consistency/gossip/sim"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// stocked makes a cluster whose nodes have the same n items, without an update.
func stocked(c sim.Config, n int) *sim.Net {
	boot := c.Boot
	c.Boot = func(node *sim.Node, o *core.Options) {
		for i := 0; i < n && o.Synced; i++ {
			text := fmt.Appendf(nil, "stock%07d", i)
			c := attune.Change{Key: attune.Key{Text: text, Hash: o.Replica.Hash(text)}, Item: attune.Item{Value: text[5:], Size: 7}, Prior: attune.AnyVersion}
			c.Stamp(hlc.VersionAt(sim.Epoch-3600_000) + attune.Version(i)<<hlc.NodeBits)
			_, _, _, _ = o.Replica.Merge(&c, false, 0)
		}
		if boot != nil {
			boot(node, o)
		}
	}
	return sim.New(c)
}

// forget has nodes keep no updates to send again.
func forget(ns ...*sim.Node) {
	for _, n := range ns {
		for r := &n.Core.State().Ring; r.First() < r.Next(); {
			r.Drop()
		}
	}
}

// compared is the bytes of all nodes for finding differences, and fetched those for
// the records.
func compared(s *sim.Net) (n uint64) {
	return sentOf(s, wire.FrameCells) + sentOf(s, wire.FrameCellsOf)
}
func fetched(s *sim.Net) (n uint64) { return sentOf(s, wire.FrameWant) + sentOf(s, wire.FrameRecords) }

func sentOf(s *sim.Net, kind byte) (n uint64) {
	for _, node := range s.Nodes {
		n += node.Sent.Bytes(kind)
	}
	return n
}

// TestSimPullCostsWhatDiffers: the traffic grows with the difference, not with the common items.
func TestSimPullCostsWhatDiffers(t *testing.T) {
	attunetest.Slow(t)
	items, differ := 100_000, []int{0, 1, 10, 1000, 50_000}
	if attunetest.RaceDetector {
		items, differ = 10_000, differ[:4]
	}
	const cellBytes = 26
	most := map[int]uint64{0: 0, 1: 2_000, 10: 8_000, 1000: 250_000, 50_000: 5_000_000}
	levels(t, func(t *testing.T, causal bool) {
		for _, d := range differ {
			s := stocked(sim.Config{Seed: 1, Size: 2, Causal: causal}, items)
			s.Run(time.Second)
			a, b := s.Nodes[0], s.Nodes[1]
			s.Partition(sim.Between(1))
			for i := range d {
				a.Set(fmt.Sprintf("stock%07d", i*(items/max(d, 1))), fmt.Append(nil, "new", i))
			}
			s.Run(5 * time.Second)
			forget(a)
			s.Partition(nil)
			if !s.Until(30*time.Second, 500*time.Millisecond, s.Agreed) {
				t.Fatalf("%d differing keys: they do not agree; pulls %d, failed %d", d, b.Core.Status().Reconcile.Done, b.Core.Status().Reconcile.Failed)
			}
			t.Logf("d=%d: %d bytes to compare, %d to fetch, in %v, %d pulls", d, compared(s), fetched(s), b.Core.Status().Reconcile.Took, b.Core.Status().Reconcile.Done)
			if n := compared(s); n > most[d] || (d > 0 && n < uint64(d)*cellBytes) {
				t.Errorf("%d differing keys took %d bytes to compare, want at most %d", d, n, most[d])
			}
			if n := fetched(s); n > uint64(d)*80+200 {
				t.Errorf("%d differing keys took %d bytes to fetch", d, n)
			}
			if d == 0 {
				continue
			}
			if b.Core.Status().Reconcile.Done == 0 || b.Core.Status().Reconcile.Differing < uint64(d)/2 || b.Core.Status().Reconcile.Repaired < uint64(d)/2 {
				t.Errorf("pulls %d, differing %d, repaired %d, want %d", b.Core.Status().Reconcile.Done, b.Core.Status().Reconcile.Differing, b.Core.Status().Reconcile.Repaired, d)
			}
			if v, _ := b.Get(fmt.Sprintf("stock%07d", 0)); string(v) != "new0" {
				t.Errorf("read %q", v)
			}
			s.Run(20 * time.Second)
			if pulls := a.Core.Status().Reconcile.Done + b.Core.Status().Reconcile.Done; pulls > 4 {
				t.Errorf("%d pulls, though all is the same", pulls)
			}
		}
	})
}

// TestSimPullOverABadNetwork: both sides write while they pull from each other, and
// frames are lost, doubled and overtaken.
func TestSimPullOverABadNetwork(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		for seed := range uint64(4) {
			s := stocked(sim.Config{Seed: seed, Size: 3, Causal: causal, Delay: 20 * time.Millisecond, Loss: 0.3, Dup: 0.2, Reorder: 0.2, Boot: ringsOf(8 << 10)}, 2000)
			s.Run(time.Second)
			write := func(node, i int) {
				n := s.Nodes[node]
				switch key := fmt.Sprintf("stock%07d", s.Rand.IntN(3000)); s.Rand.IntN(10) {
				case 0:
					n.Delete(key)
				case 1:
					n.Evict(key)
				default:
					n.Set(key, fmt.Append(nil, node, i))
				}
			}
			s.Partition(sim.Between(1))
			for i := range 2000 {
				write(i%3, i)
			}
			s.Run(5 * time.Second)
			s.Partition(nil)
			for i := range 500 {
				write(s.Rand.IntN(3), i)
				s.Run(10 * time.Millisecond)
			}
			if !s.Until(5*time.Minute, 100*time.Millisecond, s.Agreed) {
				for _, n := range s.Nodes {
					t.Logf("%s: %+v, failed %d", n.Name, n.Core.Status(), n.Core.Status().Reconcile.Failed)
				}
				t.Fatalf("seed %d: they do not agree", seed)
			}
			t.Logf("seed %d: agreed at %v; pulls %d, failed %d", seed, s.Now, s.Nodes[0].Core.Status().Reconcile.Done, s.Nodes[0].Core.Status().Reconcile.Failed)
			checkSketches(t, s)
		}
	})
}

// checkSketches compares the sketches with the indexes.
func checkSketches(t *testing.T, s *sim.Net) {
	t.Helper()
	for _, n := range s.Live() {
		if !sketchIsRight(n.Core) {
			t.Errorf("%s: the sketch is not that of the index", n.Name)
		}
	}
}

// TestSimPullIsOneMoment: a client that reads y also reads the x that y depends on, although updates
// are lost, and both change between the many responses of a pull.
func TestSimPullIsOneMoment(t *testing.T) {
	attunetest.Slow(t)
	const pairs = 20
	value := func(i int) []byte { return fmt.Appendf(nil, "%d %2000d", i, 0) }
	number := func(v []byte) (n int) { _, _ = fmt.Sscan(string(v[:min(len(v), 10)]), &n); return n }
	seeds := uint64(5)
	if attunetest.RaceDetector {
		seeds = 1
	}
	for seed := range seeds {
		s := sim.New(sim.Config{Seed: seed, Size: 3, Causal: true, Delay: 10 * time.Millisecond, Loss: 0.05, Boot: ringsOf(200 << 10)})
		s.Run(time.Second)
		seen, shown := 0, make(map[[2]int]int)
		s.OnChange = func(n *sim.Node) {
			for p := range pairs {
				y, _ := n.Get(fmt.Sprint("y", p))
				x, _ := n.Get(fmt.Sprint("x", p))
				if number(x) < number(y) {
					t.Fatalf("seed %d: at %v %s shows y%d=%d and x%d=%d", seed, s.Now, n.Name, p, number(y), p, number(x))
				}
				at := [2]int{n.Slot, p}
				if number(y) < shown[at] {
					t.Fatalf("seed %d: %s went back to y%d=%d", seed, n.Name, p, number(y))
				}
				shown[at] = number(y)
				seen = max(seen, number(y))
			}
		}
		const last = 300
		for i := 1; i <= last; i++ {
			switch i {
			case 50:
				s.Partition(sim.Between(2))
			case 150:
				s.Partition(nil)
			}
			s.Nodes[0].Set(fmt.Sprint("x", i%pairs), value(i))
			for j := range 10 {
				s.Nodes[0].Set(fmt.Sprint("other", (i*10+j)%1000), value(i))
			}
			n := s.Nodes[i%2]
			x, _ := n.Get(fmt.Sprint("x", i%pairs))
			n.Set(fmt.Sprint("y", i%pairs), x)
			s.Run(20 * time.Millisecond)
		}
		if !s.Until(3*time.Minute, 100*time.Millisecond, s.Agreed) {
			t.Fatalf("seed %d: they do not agree: %+v", seed, s.Nodes[2].Core.Status())
		}
		rec := s.Nodes[2].Core.Status().Reconcile
		if rec.Done == 0 || seen < last-1 {
			t.Fatalf("seed %d: no pull took place: nothing is shown", seed)
		}
		t.Logf("seed %d: %d pulls, %d failed, the last took %v, in all %d bytes", seed, rec.Done, rec.Failed, rec.Took, rec.In)
		checkSketches(t, s)
	}
}

// TestSimNewcomerTakesEverything, including tombstones, while peers write.
func TestSimNewcomerTakesEverything(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := stocked(sim.Config{Seed: 1, Size: 3, Causal: causal, Delay: 5 * time.Millisecond, Loss: 0.02}, 20_000)
		s.Run(time.Second)
		for i := range 100 {
			s.Nodes[i%2].Delete(fmt.Sprintf("stock%07d", i))
			s.Nodes[i%2].Evict(fmt.Sprintf("stock%07d", 100+i))
		}
		s.Nodes[0].Do(attune.Op{Verb: attune.Touch, Key: attune.Key{Text: []byte("stock0000300")}, Exptime: 1000})
		s.Run(time.Second)
		forget(s.Nodes...)
		s.Restart(2)
		s.Run(3 * time.Second)
		for i := range 300 {
			s.Nodes[i%2].Set(fmt.Sprintf("stock%07d", 1000+i), []byte("new"))
			s.Run(10 * time.Millisecond)
		}
		n := s.Nodes[2]
		if !s.Until(time.Minute, 50*time.Millisecond, func() bool { return n.Synced() && s.Agreed() }) {
			t.Fatalf("synced %v, counters %+v", n.Synced(), n.Core.Status())
		}
		if v, _ := n.Get("stock0000300"); string(v) != "0000300" {
			t.Errorf("a touched item arrived with %q", v)
		}
		if v, _ := n.Get("stock0000001"); v != nil {
			t.Errorf("a deleted item arrived as %q", v)
		}
		if st := n.Replica.Stats(); st.Tombstones != 200 {
			t.Errorf("%d tombstones arrived, want 200", st.Tombstones)
		}
		t.Logf("%d bytes to compare, %d to fetch, in %v", compared(s), fetched(s), n.Core.Status().Reconcile.Took)
		checkSketches(t, s)
	})
}

// TestSimPullFollowsAFlush and brings nothing that it killed.
func TestSimPullFollowsAFlush(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := stocked(sim.Config{Seed: 1, Size: 2, Causal: causal}, 1000)
		s.Run(time.Second)
		a, b := s.Nodes[0], s.Nodes[1]
		s.Partition(sim.Between(1))
		a.Set("before", []byte("1"))
		a.Core.FlushAll()
		a.Set("after", []byte("2"))
		b.Set("there", []byte("3"))
		s.Run(5 * time.Second)
		forget(a, b)
		s.Partition(nil)
		if !s.Until(30*time.Second, 50*time.Millisecond, s.Agreed) {
			t.Fatal("they do not agree")
		}
		for key, want := range map[string]string{"before": "", "after": "2", "stock0000001": ""} {
			if v, _ := b.Get(key); string(v) != want {
				t.Errorf("%s is %q, want %q", key, v, want)
			}
		}
		checkSketches(t, s)
	})
}

// TestSimPullDropsWhatOthersForgot: a member returns after its peers have passed a GC horizon. Its
// old items that they lack are dropped; newer items stay, and so do those of which they have an older
// version.
func TestSimPullDropsWhatOthersForgot(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		never := func(_ *sim.Node, o *core.Options) { o.Collect.Every = time.Hour } // it is this test that collects tombstones
		s := stocked(sim.Config{Seed: 1, Size: 3, Causal: causal, MaxSkew: 100 * time.Millisecond, Boot: never}, 1000)
		s.Run(2 * time.Second)
		away := s.Nodes[2]
		s.Partition(sim.Between(2))
		for i := range 100 {
			s.Nodes[0].Delete(fmt.Sprintf("stock%07d", i))
		}
		away.Set("unseen", []byte("old"))
		s.Run(10 * time.Second)
		forget(s.Nodes...)
		horizon := hlc.VersionAt(s.Nodes[0].Clock.Now() - 3000)
		for _, n := range s.Nodes[:2] {
			n.Replica.Index.SetCollected(horizon)
		}
		s.Run(5 * time.Second)
		away.Set("unseen too", []byte("new"))
		s.Run(3 * time.Second)
		s.Partition(nil)
		if !s.Until(time.Minute, 50*time.Millisecond, func() bool { return s.Agreed() && away.Replica.Index.Collected() == horizon }) {
			t.Fatalf("they do not agree: %+v", away.Core.Status())
		}
		for _, n := range s.Nodes {
			for key, want := range map[string]string{"stock0000050": "", "unseen": "", "unseen too": "new", "stock0000200": "0000200"} {
				if v, _ := n.Get(key); string(v) != want {
					t.Errorf("%s: %s is %q, want %q", n.Name, key, v, want)
				}
			}
		}
		if n := away.Core.Status().Reconcile.Obsolete; n != 101 {
			t.Errorf("dropped %d items, want 101", n)
		}
		checkSketches(t, s)
	})
}

func TestInitialSyncLeavesASilentSource(t *testing.T) {
	for silent := range 2 {
		s := stocked(sim.Config{Seed: 1, Size: 3}, 100)
		s.Run(time.Second)
		s.Intercept = func(n *sim.Node, _ uint64, kind byte, _ []byte) bool {
			return n.Slot == silent && kind == wire.FrameCells
		}
		s.Restart(2)
		if !s.Until(20*time.Second, 50*time.Millisecond, s.Nodes[2].Synced) {
			t.Errorf("no initial sync while node %d answers no pull", silent)
		}
	}
}

// A joining member does not ask for the updates that its transfer replaces: each request sorts all held updates here,
// and scans a whole ring there.
func TestJoinMissesNoUpdatesThatItsTransferReplaces(t *testing.T) {
	levels(t, func(t *testing.T, causal bool) {
		s := sim.New(sim.Config{Seed: 1, Size: 2, Causal: causal, Boot: ringsOf(64 << 10)})
		s.Run(time.Second)
		s.Crash(1)
		for i := range 5000 {
			s.Nodes[0].Set(fmt.Sprint("old", i), []byte("v"))
		}
		s.Intercept = func(_ *sim.Node, _ uint64, kind byte, _ []byte) bool { return kind == wire.FrameWant }
		s.Restart(1)
		s.Run(3 * time.Second)
		joiner, before := s.Nodes[1], sentOf(s, wire.FrameMissing)
		const during = 100
		for i := range during {
			s.Nodes[0].Set(fmt.Sprint("new", i), []byte("v"))
			s.Run(20 * time.Millisecond)
		}
		if held, asked := joiner.Core.State().Stats().Held, sentOf(s, wire.FrameMissing)-before; held != during || asked != 0 {
			t.Errorf("%d updates are held, want %d; %d bytes of requests", held, during, asked)
		}
		s.Intercept = nil
		if !s.Until(5*time.Second, 50*time.Millisecond, s.Agreed) {
			t.Error("they do not agree")
		}
	})
}
