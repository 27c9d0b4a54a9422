package main

import (
	"os"
	"path/filepath"
	"strings"
)

// In Go 1.26 all timers of a bubble run in one context of the race detector. A timer that is already due runs on the
// thread of the goroutine that uses it, so two threads can be in that context at once, and then the detector crashes.
const sharedRaceContext = "bubble.timers.raceCtx"

// raceChanges returns the changes that give a timer the race context of its processor, as Go 1.27 does. There are none
// if the runtime in the directory dir does not have the fault.
func raceChanges(dir string) ([]change, error) {
	text, err := os.ReadFile(filepath.Join(dir, "time.go"))
	if err != nil {
		return nil, err
	}
	if !strings.Contains(string(text), sharedRaceContext) {
		return nil, nil
	}
	return []change{
		{"time.go", "tsLocal = &bubble.timers", "tsLocal = &gp.m.p.ptr().timers"},
		{"time.go", sharedRaceContext, "gp.m.p.ptr().timers.raceCtx"},
	}, nil
}
