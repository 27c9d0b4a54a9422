package main

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"golang.org/x/sys/cpu"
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

// vectorChanges returns the changes that link Go's build of the race detector for GOAMD64=v3, which is faster.
// There are none if this machine cannot run that build, or if they do not apply to the runtime in the directory dir.
// Setting GOAMD64 instead would also apply to the programs that tests build, and compile their libraries once more.
func vectorChanges(dir string) []change {
	isV3 := cpu.X86.HasAVX2 && cpu.X86.HasBMI2 && cpu.X86.HasFMA
	if runtime.GOOS != "linux" || !isV3 {
		return nil
	}
	all := []change{
		{"race/race_v1_amd64.go", "internal/amd64v1", "internal/amd64v3"},
		{"race/internal/amd64v3/doc.go", " && amd64.v3", ""},
	}
	for _, c := range all {
		if err := c.apply(filepath.Join(dir, c.file), os.DevNull); err != nil {
			return nil
		}
	}
	return all
}
