package crawler

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func alwaysBusy() error { return Busy("BUSY currently processing crawler request") }

func TestRetryGivesUpAfterAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := Retry(t.Context(), alwaysBusy)
		if waited := time.Since(start); !errors.Is(err, ErrBusy) || waited.Truncate(time.Second) != time.Minute {
			t.Errorf("got %v after %v, want ErrBusy after a minute", err, waited)
		}
	})
}

func TestRetryEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const timeout = 5 * time.Second
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		start := time.Now()
		err := Retry(ctx, alwaysBusy)
		if waited := time.Since(start); !errors.Is(err, context.DeadlineExceeded) || waited != timeout {
			t.Errorf("got %v after %v, want the context's error after %v", err, waited, timeout)
		}
	})
}
