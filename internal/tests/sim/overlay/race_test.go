package main

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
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

func TestRaceDetectorReportsARace(t *testing.T) {
	if attunetest.RaceOverlay() == "" {
		t.Skip("needs the race detector and the runtime of make race")
	}
	const inChild = "ATTUNE_TEST_RACES"
	if os.Getenv(inChild) != "" {
		var count int
		var writer sync.WaitGroup
		writer.Go(func() { count++ })
		count++
		writer.Wait()
		return
	}
	child := exec.Command(os.Args[0], "-test.run", "^"+t.Name()+"$")
	child.Env = append(os.Environ(), inChild+"=1")
	if out, err := child.CombinedOutput(); err == nil || !strings.Contains(string(out), "DATA RACE") {
		t.Errorf("the process has ended with %v:\n%s", err, out)
	}
}
