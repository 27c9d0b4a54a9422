//go:build !linux

package testbed

import "os/exec"

// isolate does nothing on systems where child processes are not killed automatically: there
// the signals of a terminal should reach them.
func isolate(*exec.Cmd) {}
