package sleep

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		for _, c := range []struct {
			d, until time.Duration
			alive    bool
		}{
			{time.Second, time.Second, true},
			{time.Hour, 3 * time.Second, false},
			{0, 3 * time.Second, false},
		} {
			if alive := For(ctx, c.d); alive != c.alive || time.Since(began) != c.until {
				t.Errorf("For(%v) = %v at %v, want %v at %v", c.d, alive, time.Since(began), c.alive, c.until)
			}
		}
	})
}
