package writebehind

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
)

// Each key is written again as soon as it is stored, which must not count as a record that Drain still waits for.
func TestDrainTakesOneBatchUnderSteadyWrites(t *testing.T) {
	each(t, func(t *testing.T, q *Queue, _ *store) {
		const keys = 200
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			for v := attune.Version(1); ctx.Err() == nil; v++ {
				for i := range keys {
					q.Put(set(fmt.Sprint("k", i), v, "x"), nil)
				}
				time.Sleep(poll / 4)
			}
		}()
		time.Sleep(poll)
		began := time.Now()
		if err := q.Drain(ctx); err != nil || time.Since(began) > 2*pace {
			t.Errorf("Drain returns %v after %v", err, time.Since(began))
		}
		cancel()
		time.Sleep(poll)
	})
}

func TestOnlyFailuresCountAgainstAHandover(t *testing.T) {
	for _, cause := range []error{kvadapter.ErrFull, kvadapter.ErrUnavailable} {
		t.Run(cause.Error(), func(t *testing.T) {
			each(t, func(t *testing.T, q *Queue, s *store) {
				s.before = func(context.Context, string, string) error { return cause }
				spare := set("spare", 1, "x")
				spare.Spare = true
				q.Put(spare, nil)
				q.Put(set("only", 1, "x"), nil)
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if err := q.AwaitSent(ctx); err != nil || q.Len() != 1 {
					t.Errorf("AwaitSent returns %v, and %d records are kept", err, q.Len())
				}
				if isFailure := !errors.Is(cause, kvadapter.ErrFull); (q.Abandoned() == 1) != isFailure {
					t.Errorf("%d records are abandoned", q.Abandoned())
				}
			})
		})
	}
}
