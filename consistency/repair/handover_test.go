package repair

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A member that stops waits longer for a peer that is catching up, but not for ever.
func TestHandoverEndsWithoutProgressOrAtItsLimit(t *testing.T) {
	for _, c := range []struct {
		name        string
		progressFor time.Duration
		longest     time.Duration
		ends        time.Duration
		stalled     bool
	}{
		{"no progress", 0, 8 * time.Second, 2 * time.Second, true},
		{"progress that ends", 5 * time.Second, 8 * time.Second, 7 * time.Second, true},
		{"progress beyond the limit", time.Hour, 8 * time.Second, 8 * time.Second, false},
		{"no limit", time.Minute, 0, 62 * time.Second, true},
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := Handover{Patience: 2 * time.Second, Longest: c.longest}.watch(t.Context(), func() handoverProgress {
				return handoverProgress{acknowledged: uint64(min(time.Since(began), c.progressFor) / time.Second)}
			})
			if took := time.Since(began); took != c.ends || err == nil || errors.Is(err, ErrStalled) != c.stalled {
				t.Errorf("%s: %v after %v", c.name, err, took)
			}
		})
	}
}
