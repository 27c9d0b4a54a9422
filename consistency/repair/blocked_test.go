package repair_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/simnet"
)

// A backfill that cannot run says why in its status, and runs when the cause is gone.
func TestBlockedBackfillIsReported(t *testing.T) {
	for _, c := range []struct {
		name, verb string
		failing    int // the peer whose backend rejects verb
	}{
		{"the backend cannot be read", "get", 0},
		{"the peer cannot list its keys", "scan", 1},
	} {
		simnet.Run(t, c.name, func(t *testing.T) {
			all := peers(t, 2)
			a := all[0]
			keys := same(t, all, 100)
			var mended atomic.Bool
			all[c.failing].store.before = func(_ context.Context, verb, _ string) error {
				if verb == c.verb && !mended.Load() {
					return fmt.Errorf("%w: NOPERM", kvadapter.ErrUnavailable)
				}
				return nil
			}
			for _, key := range keys {
				a.store.forget(key)
			}
			a.store.damages.Add(1)
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			running.Go(func() { a.filler.Run(ctx, 0, a.fetcher, nil) })
			defer running.Wait()
			defer stop()
			attunetest.Eventually(t, "the status has the cause", func() bool {
				return strings.Contains(a.filler.Status().Blocked, "NOPERM")
			})
			mended.Store(true)
			attunetest.Eventually(t, "the backend is filled", func() bool {
				st := a.filler.Status()
				return st.Blocked == "" && st.Fetched == int64(len(keys))
			})
		})
	}
}
