package valkey

import (
	"testing"

	"github.com/attunekv/attune/kvadapter/internal/fleet"
)

func TestClusterIsMeasuredByItsSmallestPrimary(t *testing.T) {
	g := valkeyGauge{meter: new(fleet.Meter)}
	small := fleet.Figures{"run_id": "a", "maxmemory": "32000000"}
	for _, run := range []string{"b", "b", "c"} {
		g.note(map[string]fleet.Figures{"one": small, "two": {"run_id": run, "maxmemory": "64000000"}})
	}
	if want := fleet.Spread(2*valkeyCapacity(small), 2); g.capacity() != want || g.meter.Resets.Load() != 1 {
		t.Errorf("a capacity of %d and %d resets, want %d and 1", g.capacity(), g.meter.Resets.Load(), want)
	}
}

func FuzzValkeyInfo(f *testing.F) {
	f.Add("maxmemory:100\r\nused_memory_startup:900\r\nevicted_keys:5\r\n", "evicted_keys:1\r\ncmdstat_flushdb:calls=1,usec=2\r\n")
	f.Fuzz(func(t *testing.T, first, second string) {
		g := valkeyGauge{meter: new(fleet.Meter)}
		for _, text := range []string{first, second} {
			g.note(map[string]fleet.Figures{"one": parseInfo(text)})
			if g.capacity() < 0 || g.meter.Evictions.Load() < 0 {
				t.Errorf("capacity %d, evictions %d", g.capacity(), g.meter.Evictions.Load())
			}
		}
	})
}
