package attunetest

import (
	"testing"
	"time"

	"github.com/attunekv/attune/internal/testbed"
)

// Patience is the timeout for conditions that should hold at once: long enough for a busy
// machine with the race detector.
const Patience = testbed.Patience

// Eventually waits until cond holds, and fails the test after [Patience]. what describes the
// condition in the failure.
func Eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(Patience); !cond(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("not within %v: %s", Patience, what)
		}
	}
}

// FreeAddr returns an unused loopback address, a different one each time. Another process may
// listen on it before the caller does, but it is never used for an outgoing connection: see
// testbed.FreeAddr.
func FreeAddr(t testing.TB) string {
	t.Helper()
	addr, err := testbed.FreeAddr("127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	return addr
}
