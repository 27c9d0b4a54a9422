package threads

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Other processes leave this one a fifth of a core.
func TestAStarvedProcessGetsAllThreads(t *testing.T) {
	for waitShare, wantsAll := range map[float64]bool{0.1: false, 0.8: true} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			share := func(cores float64) func() time.Duration {
				return func() time.Duration { return time.Duration(cores * float64(time.Since(began))) }
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute+lookEvery/2)
			defer cancel()
			gotAll := false
			adapt(ctx, withWaits(share(0.2), share(waitShare)), func() {}, func() { gotAll = gotAll || ctx.Err() == nil })
			if gotAll != wantsAll {
				t.Errorf("with waits of %v cores, the use of all threads is %v", waitShare, gotAll)
			}
		})
	}
}

func TestAnIdleProcessSeldomReadsItsWaits(t *testing.T) {
	var used time.Duration
	reads := 0
	clock := withWaits(func() time.Duration { return used }, func() time.Duration { reads++; return 0 })
	for range 100 {
		used += rereadAfter / 50
		clock()
	}
	if reads != 3 {
		t.Errorf("the waits were read %d times", reads)
	}
}
