package pauses

import (
	"testing"
	"testing/synctest"
	"time"
)

func newTestDetector() *Detector {
	return NewDetector(CheckEvery, func(overdue time.Duration) bool { return overdue > time.Second })
}

// A simulation cannot stop goroutines, so these tests leave out their beats.
func TestInputAfterAStallCountsFromItsBeginning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const margin = 100 * time.Millisecond
		d := newTestDetector()
		run := func(period time.Duration) {
			for end := time.Now().Add(period); time.Now().Before(end); {
				time.Sleep(CheckEvery)
				d.Beat()
			}
		}
		run(time.Second)
		began := time.Now()
		time.Sleep(2 * time.Second)
		ended := time.Now()
		if got := d.Earliest(ended, margin); !got.Equal(began) {
			t.Errorf("the first input after the stall counts from %v before its end", ended.Sub(got))
		}
		run(5 * time.Second)
		for seems, want := range map[time.Time]time.Time{
			began.Add(-time.Millisecond): began.Add(-time.Millisecond),
			ended.Add(time.Millisecond):  began,
			ended.Add(time.Second):       ended.Add(time.Second),
		} {
			if got := d.Earliest(seems, margin); !got.Equal(want) {
				t.Errorf("input of %v counts from %v, want %v", seems, got, want)
			}
		}
	})
}

func TestEachStallCountsOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newTestDetector()
		expect := func(when string, want uint64) {
			t.Helper()
			if have := d.Count(); have != want {
				t.Errorf("%s: %d stalls, want %d", when, have, want)
			}
		}
		time.Sleep(time.Minute)
		expect("before the first beat", 0)
		d.Beat()
		time.Sleep(time.Second)
		expect("after a short gap", 0)
		began := time.Now()
		time.Sleep(time.Second)
		expect("after a stall", 1)
		expect("at the second look", 1)
		if d.CountUntil(began) != 0 || !d.AnySince(began) {
			t.Error("the stall has ended too early")
		}
		if d.CountUntil(time.Now()) != 1 || d.AnySince(time.Now()) {
			t.Error("the stall has not ended")
		}
	})
}
