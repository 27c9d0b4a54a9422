package heaplimit

import (
	"math"
	"testing"
)

func TestHeapLimitGivesWayToLiveMemory(t *testing.T) {
	const wanted, container = 320 << 20, 400 << 20
	for _, c := range []struct{ live, most, want int64 }{
		{256 << 20, container, wanted},
		{292 << 20, container, wanted + 2*(292<<20/32+(292+10+2+7)<<20-wanted)},
		{320 << 20, container, (320+10+10+2+7)<<20 + 320<<20/50},
		{640 << 20, container, container},
		{640 << 20, math.MaxInt64, (640+10+20+2+7)<<20 + 640<<20/50},
	} {
		if got := (heapUse{live: c.live, scanned: 8 << 20, overhead: 10 << 20}).limit(wanted, c.most); got != c.want {
			t.Errorf("%d MiB are live: a limit of %d MiB, want %d", c.live>>20, got>>20, c.want>>20)
		}
	}
	if u := readHeapUse(); u.overhead <= 0 { // it panics if the runtime lacks a metric
		t.Errorf("%+v", u)
	}
}

func TestHeapLimitGrowsWithTheClients(t *testing.T) {
	use := heapUse{live: 256 << 20, clients: 2048}
	for _, c := range []struct{ wanted, most, want int64 }{
		{320 << 20, 400 << 20, 336 << 20},
		{320 << 20, 330 << 20, 330 << 20},
		{math.MaxInt64, math.MaxInt64, math.MaxInt64},
	} {
		if got := use.limit(c.wanted, c.most); got != c.want {
			t.Errorf("%+v: a limit of %d", c, got)
		}
	}
}

func TestGarbageFollowsTheCostOfACollection(t *testing.T) {
	for _, c := range []struct {
		use  heapUse
		want int
	}{
		{heapUse{}, 800},
		{heapUse{live: 16 << 20, scanned: 2 << 20}, 200},
		{heapUse{live: 1 << 30, scanned: 2 << 20}, 10},    // values
		{heapUse{live: 1 << 40, scanned: 2 << 20}, 6},     // never 0, which would collect without pause
		{heapUse{live: 1 << 30, scanned: 512 << 20}, 100}, // pointers
	} {
		if got := c.use.growthPercent(); got != c.want {
			t.Errorf("%+v: the heap may grow by %d %%, want %d", c.use, got, c.want)
		}
	}
}

func TestHeapLimitFallsInSteps(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct{ resident, target, current, want int64 }{
		{4 * gib, 3 * gib, 5 * gib, 4*gib - releaseStep},
		{2 * gib, 3 * gib, 5 * gib, 3 * gib},
		{4 * gib, 6 * gib, 5 * gib, 6 * gib},
		{4 * gib, 3 * gib, 3 * gib, 3 * gib},
	} {
		if got := (heapUse{resident: c.resident}).towards(c.target, c.current); got != c.want {
			t.Errorf("%+v: a limit of %d", c, got)
		}
	}
}
