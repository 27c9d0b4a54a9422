package gossip

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
)

// Behind a bulk write that waits, a light write does not wait, and another bulk write leaves itself a fifth of its
// time. If the engine is closed meanwhile it is not executed: no peer would get it.
func TestWritesWaitForTheirTurn(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		a.turn <- struct{}{}
		bulk := string(make([]byte, lightValue+1))
		for value, want := range map[string]time.Duration{"light": 0, bulk: 800 * time.Millisecond} {
			began := time.Now()
			a.wantStatus(a.one(a.op(attune.Set, "k", value)), attune.Stored)
			if took := time.Since(began); took != want {
				t.Errorf("a set of %d bytes took %v, want %v", len(value), took, want)
			}
		}

		result := make(chan attune.Result)
		go func() { result <- a.one(a.op(attune.Set, "late", bulk)) }()
		synctest.Wait()
		a.cancel(core.ErrClosed)
		if res := <-result; !errors.Is(res.Err, core.ErrClosed) {
			t.Errorf("a set that waited when the engine was closed: %+v", res)
		}
		a.wantMiss("late")
	})
}
