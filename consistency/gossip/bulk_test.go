package gossip

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/consistency/gossip/core"
	"github.com/attunekv/attune/replica/writebehind"
)

// While the window is full, a light write does not wait, and a bulk write leaves itself a fifth of its time. If the
// engine is closed meanwhile it is not executed: no peer would get it.
func TestWritesWaitForTheirTurn(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		a.bulk.windowFull = func() <-chan struct{} { return make(chan struct{}) }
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

// Bulk writes keep their order, and one with little time left makes those before it give up sooner.
func TestQueuedWritesKeepOrderAndDeadlines(t *testing.T) {
	ownerCluster(t, 2, false, func(t *testing.T, s *ownerNet) {
		a := s.nodes[0]
		a.bulk.windowFull = func() <-chan struct{} { return make(chan struct{}) }
		began := time.Now()
		done := make(chan time.Duration, 4)
		var calls []*attune.Call
		for _, deadline := range []time.Time{{}, began.Add(10 * time.Second), began.Add(time.Second), began.Add(5 * time.Second)} {
			c := &attune.Call{
				Ctx: t.Context(), Deadline: deadline, Done: func() { done <- time.Since(began) },
				Ops: []attune.Op{a.op(attune.Set, "k", string(make([]byte, lightValue+1)))}, Res: make([]attune.Result, 1),
			}
			calls = append(calls, c)
			if a.Write(c) {
				t.Fatal("a write did not wait")
			}
			synctest.Wait()
		}
		for i, want := range []time.Duration{800, 800, 800, 4000} {
			if took := <-done; took != want*time.Millisecond {
				t.Errorf("write %d took %v, want %d ms", i, took, want)
			}
			a.wantStatus(calls[i].Res[0], attune.Stored)
			if i > 0 && calls[i].Res[0].Item.Version <= calls[i-1].Res[0].Item.Version {
				t.Errorf("write %d has overtaken the one before it", i)
			}
		}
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
