package gossip

import (
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/wire"
)

// TestFillLosesToAllWritesSince: an item that was read elsewhere before a write began must not win
// over that write, whichever arrives first, even if a clock is ahead.
func TestFillLosesToAllWritesSince(t *testing.T) {
	bothSites(t, func(s *site) {
		if s.o.Node == "n1" {
			s.skew = 3 * time.Second
		}
	}, func(t *testing.T, g *sites) {
		a, b := g.list[0], g.list[1]
		fill := func(s *site, key string, before attune.Version) attune.Op {
			op := s.op(attune.Set, key, "old")
			op.Mode, op.Compare = attune.IfCAS|attune.Vivify, uint64(before)
			return op
		}
		bury := b.op(attune.Delete, "deleted", "")
		bury.Mode = attune.Vivify

		before := a.Before()
		b.must(attune.Stored, b.op(attune.Set, "set", "new"))
		b.must(attune.NotFound, bury)
		for _, key := range []string{"set", "deleted"} { // which may be here already
			if res := a.do(fill(a, key, before))[0]; res.Status == attune.Failed {
				t.Errorf("%s: %+v", key, res)
			}
		}
		a.must(attune.Stored, fill(a, "only there", before))
		g.all("set", "new")
		g.all("deleted", "")
		g.all("only there", "old")

		// The other way around: it was here, and the write arrives at a member that lacks it.
		a.must(attune.Stored, fill(a, "late", a.Before()))
		late := b.op(attune.Delete, "late", "")
		late.Mode = attune.Vivify
		b.do(late)
		g.all("late", "")

		// With a version at the GC horizon, it has no effect.
		if res := a.do(fill(a, "too old", 1))[0]; res.Status != attune.Stored && res.Status != attune.NotFound {
			t.Errorf("too old: %+v", res)
		}
		g.equal()
	})
}

// TestFillKeepsThePromise: a member writes no version that its promise rules out.
func TestFillKeepsThePromise(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		x := s.nodes[0] // the coordinator, which gives its promise first
		s.silence(x, wire.FrameGC)
		x.set("deleted", "v")
		x.wantStatus(x.one(x.op(attune.Delete, "deleted", "")), attune.Deleted)
		time.Sleep(5 * time.Second)
		horizon := x.core.Status().Collect.Promised
		if horizon == 0 {
			t.Fatal("no promise was given")
		}
		op := x.op(attune.Set, "k", "old")
		op.Mode, op.Compare = attune.IfCAS|attune.Vivify, uint64(horizon)
		x.wantStatus(x.one(op), attune.NotFound)
		x.wantMiss("k")
		op.Compare++
		x.wantStatus(x.one(op), attune.Stored)
	})
}
