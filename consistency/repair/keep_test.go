package repair_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/attunekv/attune/consistency/repair"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// TestGivenUpIfAnotherStoreHasIt, and not before: another controller may have the value on
// its way only, or may be behind.
func TestGivenUpIfAnotherStoreHasIt(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		all := peers(t, 3)
		a, b, c := all[0], all[1], all[2]
		for _, p := range all[:2] {
			p.store.before = func(context.Context, string, string) error { return kvadapter.ErrUnavailable }
		}
		for _, p := range all[:2] {
			p.position.Store(1)
			for i := range 3 {
				p.apply(t, fmt.Sprint("k", i), 1, "v")
			}
		}
		kept := func() int {
			there := 0
			for i := range 3 {
				if _, err := a.get(t, fmt.Sprint("k", i)); err == nil {
					there++
				}
			}
			return there
		}
		<-c.asked // that is behind
		<-c.asked
		if n := kept(); n != 3 {
			t.Errorf("%d of 3 are left, and no other store has them", n)
		}
		c.put(t, "k0", 1, "v")
		c.put(t, "k1", 2, "w") // the other will be here, too
		c.lost(t, "k2", 1, "v")
		c.position.Store(1)
		attunetest.Eventually(t, "what another store has is given up", func() bool { return kept() == 1 })
		if _, err := a.get(t, "k2"); err != nil {
			t.Errorf("what no store has was given up: %v", err)
		}
		for _, p := range []*peer{a, b} {
			if st := repair.StatusOf(p.Queue(), p.fetcher, p.filler); (p == a && st.Lost != 2) || st.Waiting == 0 {
				t.Errorf("%+v", st)
			}
		}
	})
}
