package gossip

import (
	"context"
	"errors"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/replica/writebehind"
)

// A write may have waited for admission while the engine was closed. No peer would get it.
func TestWriteToAClosedEngineIsRejected(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		a.cancel(core.ErrClosed)
		if res := a.one(a.op(attune.Set, "late", "v")); !errors.Is(res.Err, core.ErrClosed) {
			t.Errorf("%+v", res)
		}
		a.wantMiss("late")
	})
}

func TestWriteThatTimesOutBeforeItsTurnIsRejected(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		ctx, cancel := context.WithCancelCause(t.Context())
		a.o.Timeout = errors.New("timed out")
		cancel(a.o.Timeout)
		res := make([]attune.Result, 1)
		a.run(ctx, []attune.Op{a.op(attune.Set, "late", "v")}, res)
		if !errors.Is(res[0].Err, writebehind.ErrBehind) {
			t.Errorf("%+v, want an error that says that it was not executed", res[0])
		}
		a.wantMiss("late")
	})
}
