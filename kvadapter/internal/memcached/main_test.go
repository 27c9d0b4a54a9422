package memcached

import (
	"testing"

	"go.uber.org/goleak"
)

// TestMain fails if a closed backend has left a goroutine.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
