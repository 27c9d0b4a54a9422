package ordered

import (
	"testing"

	"go.uber.org/goleak"
)

// TestMain ignores memberlist's probes: its Shutdown does not wait for a running probe, which may
// take another second to time out.
func TestMain(m *testing.M) {
	goleak.VerifyTestMain(m, goleak.IgnoreAnyFunction("github.com/hashicorp/memberlist.(*Memberlist).probeNode"))
}
