package serverstate

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A server counts as down after three failures in a row, and as up when it responds to a probe.
func TestServerGoesDownAndUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s State
		var responds atomic.Bool
		why, reports := errors.New("refused"), make(chan error, 10)
		s.Open("server", func() error {
			if responds.Load() {
				return nil
			}
			return why
		})
		defer s.Tasks.Close()
		s.WatchWith(func(_ string, why error) { reports <- why })
		for range 2 {
			responds.Store(false)
			s.Failed(downAfter-1, why)
			s.Answered(time.Now())
			s.Failed(downAfter-1, why)
			if s.RejectIfDown(1) != nil {
				t.Fatal("down without enough failures in a row")
			}
			s.Failed(1, why)
			time.Sleep(time.Minute)
			if !errors.Is(s.RejectIfDown(1), why) || len(reports) != 1 || <-reports != why {
				t.Fatal("not down, or not reported once")
			}
			responds.Store(true)
			time.Sleep(2 * probeEvery)
			if s.RejectIfDown(1) != nil || len(reports) != 1 || <-reports != nil {
				t.Fatal("not up, or not reported once")
			}
		}
	})
}

// No further request for statistics comes, as at a controller that has lost its last replica.
func TestUnreachableServerRecoversWithoutARequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s State
		var responds atomic.Bool
		s.Open("server", func() error {
			if responds.Load() {
				return nil
			}
			return errors.New("no answer")
		})
		defer s.Tasks.Close()
		s.SetUnreachable(true)
		time.Sleep(time.Minute)
		if !s.Status().Down {
			t.Fatal("a server that does not respond is shown as up")
		}
		responds.Store(true)
		time.Sleep(2 * probeEvery)
		if s.Status().Down {
			t.Fatal("a server that responds again is shown as down")
		}
	})
}
