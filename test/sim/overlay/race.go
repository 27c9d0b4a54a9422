package main

import (
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/cpu"
)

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
