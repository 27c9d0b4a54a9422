package pebble

import (
	"flag"
	"testing"

	"go.uber.org/goleak"
)

// TestMain fails if a closed backend has left a goroutine.
func TestMain(m *testing.M) {
	// The parallel tests wait for timers, so more than one per core may run. The command line overrides this.
	_ = flag.Set("test.parallel", "8")
	goleak.VerifyTestMain(m)
}
