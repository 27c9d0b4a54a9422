//go:build !linux

package timeslice

import "runtime"

// openPoll leaves polling to the runtime's monitor, which on these systems is awake while sockets are in use.
func openPoll() (func(), error) { return runtime.Gosched, nil }
