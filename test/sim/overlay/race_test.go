package main

import (
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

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
