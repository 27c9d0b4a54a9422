package proxy

import (
	"testing"
	"testing/synctest"
	"time"
)

// A simulation cannot stop the goroutines of the proxy, so this test leaves out their beats.
func TestInputAfterAStallCountsFromItsBeginning(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all stalls
		run := func(d time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); {
				time.Sleep(beatEvery)
				all.earliest(time.Time{})
			}
		}
		run(time.Second)
		began := time.Now()
		time.Sleep(2 * time.Second)
		ended := time.Now()
		if got := all.earliest(ended); got != began {
			t.Errorf("the first input after the stall counts from %v before its end", ended.Sub(got))
		}
		run(5 * time.Second)
		for seems, want := range map[time.Time]time.Time{
			began.Add(-time.Millisecond): began.Add(-time.Millisecond),
			ended.Add(time.Millisecond):  began,
			ended.Add(time.Second):       ended.Add(time.Second),
		} {
			if got := all.earliest(seems); got != want {
				t.Errorf("input of %v counts from %v, want %v", seems, got, want)
			}
		}
	})
}
