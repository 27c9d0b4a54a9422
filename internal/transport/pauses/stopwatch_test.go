package pauses

import (
	"testing"
	"time"
)

func TestStopwatchLeavesOutAStall(t *testing.T) {
	began := time.Now()
	watch := StartStopwatch(began)
	if waited := watch.Waited(began.Add(CheckEvery)); waited != CheckEvery {
		t.Errorf("a punctual check counts as %v", waited)
	}
	if waited := watch.Waited(began.Add(time.Minute)); waited != 2*CheckEvery+lateCheck {
		t.Errorf("after a stall, the wait counts as %v", waited)
	}
}

// Otherwise the checks of thousands of sessions would leave no CPU for their commands.
func TestLateChecksBecomeRareUntilTheyArePunctualAgain(t *testing.T) {
	began := time.Now()
	watch, checks := StartStopwatch(began), 0
	for ; watch.last.Sub(began) < 10*time.Second; checks++ {
		watch.Waited(watch.last.Add(watch.Interval() + CheckEvery))
	}
	if checks > 12 {
		t.Errorf("a session that is always late checks %d times in 10 s", checks)
	}
	for range maxDoublings {
		watch.Waited(watch.last.Add(watch.Interval()))
	}
	if watch.Interval() != CheckEvery {
		t.Errorf("a punctual session checks every %v", watch.Interval())
	}
}
