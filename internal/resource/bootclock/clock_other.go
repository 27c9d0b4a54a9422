//go:build !linux

package bootclock

import (
	"errors"
	"time"
)

// Check returns an error, as this system has no such clock that attune can use.
func Check() error { return errors.New("attune has one only on Linux") }

// Now panics, as Check fails.
func Now() time.Duration { panic(Check()) }
