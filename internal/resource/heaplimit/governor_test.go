package heaplimit

import (
	"runtime"
	"runtime/debug"
	"testing"
)

func TestGovernorSetsTheLimitUntilItStops(t *testing.T) {
	const gib = 1 << 30
	t.Setenv("GOMEMLIMIT", "")
	t.Setenv("GOGC", "100")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	expect := func(when string, want int64) {
		t.Helper()
		if got := debug.SetMemoryLimit(-1); got != want {
			t.Errorf("%s: a limit of %d, want %d", when, got, want)
		}
	}
	g := Start(Bounds{Wanted: gib, Most: 4 * gib})
	expect("at the start", gib)
	g.SetBounds(Bounds{Wanted: 2 * gib, Most: 4 * gib})
	expect("with other bounds", 2*gib)
	g.CountClients(func() int64 { return gib / clientMemory })
	for debug.SetMemoryLimit(-1) == 2*gib {
		runtime.GC()
	}
	expect("after a collection", 3*gib)
	g.Stop()
	g.SetBounds(Bounds{Wanted: gib, Most: gib})
	expect("after Stop", 3*gib)

	t.Setenv("GOMEMLIMIT", "3GiB")
	Start(Bounds{Wanted: gib, Most: gib}).Stop()
	expect("with GOMEMLIMIT", 3*gib)
}
