package attunetest

import (
	"flag"
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/attunekv/attune/lab/testbed"
)

// Patience is the timeout for conditions that should hold at once: long enough for a busy
// machine with the race detector.
const Patience = testbed.Patience

// Eventually waits until cond holds, and fails the test after [Patience]. what describes the
// condition in the failure.
func Eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	for began := time.Now(); !cond(); time.Sleep(testbed.Backoff(began)) {
		if time.Since(began) > Patience {
			t.Fatalf("not within %v: %s", Patience, what)
		}
	}
}

// Slow skips a test with -short, and so moves it from make test to make test-ci.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("slow: make test-ci runs it")
	}
}

// SetParallel sets the default of go test -parallel, for a package whose tests mostly wait: the
// default of Go, the number of cores, would leave the cores idle. Call it in TestMain.
func SetParallel(perCore int) {
	_ = flag.Set("test.parallel", strconv.Itoa(perCore*runtime.GOMAXPROCS(0))) // package testing defines the flag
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

// AwaitFree waits until an address that this process has listened on can be used again. That may be later than
// the Close of the listener: a child that another test is starting has a copy of it until it has called exec.
func AwaitFree(t testing.TB, addr string) {
	t.Helper()
	Eventually(t, addr+" is free", func() bool { return testbed.Unused(addr) == nil })
}
