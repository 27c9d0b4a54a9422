package threads

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestThreadsFollowTheLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var used atomic.Int64
		var usesAll atomic.Bool
		ctx, stop := context.WithCancel(t.Context())
		var adapting sync.WaitGroup
		adapting.Go(func() {
			adapt(ctx, func() time.Duration { return time.Duration(used.Load()) }, func() { usesAll.Store(false) }, func() { usesAll.Store(true) })
		})
		synctest.Wait()
		for _, step := range []struct {
			cores    float64
			lasts    time.Duration
			wantsAll bool
		}{
			{0.8, time.Minute, false},
			{0.9, lookEvery, true},
			{0.8, time.Minute, true},
			{0.1, calmFor - lookEvery, true},
			{3, lookEvery, true},
			{0.6, calmFor, false},
		} {
			for range step.lasts / lookEvery {
				used.Add(int64(step.cores * float64(lookEvery)))
				time.Sleep(lookEvery)
				synctest.Wait()
			}
			if usesAll.Load() != step.wantsAll {
				t.Errorf("after %+v, the use of all threads is %v", step, usesAll.Load())
			}
		}
		stop()
		adapting.Wait()
		if !usesAll.Load() {
			t.Error("the process is left with one thread")
		}
	})
}

func TestAdaptKeepsTheLimitOfTheEnvironment(t *testing.T) {
	const chosen = 37
	t.Setenv("GOMAXPROCS", "37")
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(chosen))
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), lookEvery/2)
		defer cancel()
		Adapt(ctx, Running)
	})
	if now := runtime.GOMAXPROCS(0); now != chosen {
		t.Errorf("GOMAXPROCS is %d", now)
	}
}
