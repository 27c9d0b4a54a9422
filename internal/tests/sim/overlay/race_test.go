package main

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/tests/attunetest"
)

// On the standard runtime of Go 1.26 this test ends the process, with SIGSEGV or "ThreadSanitizer: CHECK failed".
func TestRaceDetectorSurvivesTimersOnSeveralThreads(t *testing.T) {
	if attunetest.RaceOverlay() == "" {
		t.Skip("needs the race detector and the runtime of make race")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	synctest.Test(t, func(*testing.T) {
		var goroutines sync.WaitGroup
		for range 8 {
			goroutines.Go(func() {
				for range 20_000 {
					<-time.After(0)
				}
			})
		}
		goroutines.Wait()
	})
}
