package diskspace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowByTheShareOfTime(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		every      int // one of so many writes is slow
		took, idle time.Duration
		slow       bool
	}{
		{1, 300 * ms, time.Minute, true},
		{2, 900 * ms, 0, true},
		{2, 900 * ms, 3 * time.Second, true},
		{100, 900 * ms, ms, true},
		{100, 300 * ms, 10 * ms, false},
		{100, time.Hour, 100 * ms, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := &Watch{SlowAfter: func() time.Duration { return 250 * ms }}
			for i := range 5*c.every + 1 {
				began := time.Now()
				if i%c.every == 0 {
					time.Sleep(c.took)
				}
				w.Measure("dir", began)
				time.Sleep(c.idle)
			}
			if err := w.Slow(); (err != nil) != c.slow {
				t.Errorf("%+v: %v", c, err)
			}
		})
	}
}

func TestTypicalWriteIgnoresOutliers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &Watch{SlowAfter: func() time.Duration { return time.Second }}
		for i, c := range []struct{ took, typical time.Duration }{
			{9, 0}, {9, 0}, {9, 9}, {1, 9}, {1, 9}, {1, 1}, {500, 1}, {500, 1}, {500, 500},
		} {
			began := time.Now()
			time.Sleep(c.took)
			w.Measure("dir", began)
			if got := w.TypicalWrite(); got != c.typical {
				t.Errorf("after write %d: %v, want %v", i, got, c.typical)
			}
		}
	})
}
