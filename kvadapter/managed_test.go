package kvadapter_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// Servers evict nothing within the capacity, and they do evict at a third more.
func TestCapacityIsWhatServersHold(t *testing.T) {
	attunetest.Slow(t)
	for name, start := range map[string]func(*testing.T) string{
		"memcached": func(t *testing.T) string { return kvtest.MemcachedURL(t, "-m", "32") },
		"valkey": func(t *testing.T) string {
			return "valkey://" + attunetest.StartValkey(t, "--maxmemory", "32mb", "--maxmemory-policy", "allkeys-random").Addr
		},
	} {
		for _, size := range []int{100, 4000, 100_000, 700_000} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				f := kvtest.Filler{Managed: kvtest.OpenManaged(t, start(t)), Record: kvtest.Record(1, strings.Repeat("v", size))}
				capacity := f.MustMeasure().Capacity
				f.Fill(2*capacity, capacity)
				if got := f.MustMeasure(); got.Evictions != 0 || got.Resets != 0 {
					t.Fatalf("within %d bytes: %+v", capacity, got)
				}
				if name == "valkey" && size == 100 {
					return // the overhead of a key depends on the release, and Cost assumes the highest
				}
				f.Fill(capacity/3, 2*capacity)
				if got := f.MustMeasure(); got.Evictions == 0 {
					t.Errorf("at a third more than %d bytes: %+v", capacity, got)
				}
			})
		}
	}
}

func TestDeleteInherited(t *testing.T) {
	t.Parallel()
	for _, spec := range []string{kvtest.MemcachedURL(t), "valkey://" + attunetest.StartValkey(t).Addr} {
		m := kvtest.OpenManaged(t, spec)
		for key, gen := range map[string]uint32{"own": 7, "resharded": 8, "earlier": 99, "earlier and hashed": 99} {
			kvtest.MustPut(t, m, key, kvadapter.Record{Stamp: kvadapter.Stamp{Gen: gen, Version: 10}})
		}
		kvtest.MustPut(t, m, "last", kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 99, Version: 30}})
		for _, c := range []struct {
			start kvadapter.Stamp
			left  int64
		}{{kvadapter.Stamp{Gen: 7, Version: 20}, 5}, {kvadapter.Stamp{Gen: 7, Version: 40}, 2}} {
			if err := m.Managed.(kvadapter.Inheritor).DeleteInherited(t.Context(), c.start, func(int64) {}); err != nil {
				t.Fatal(err)
			}
			if list, err := kvtest.Listed(t, m.Managed); int64(len(list)) != c.left || err != nil {
				t.Errorf("%s after a start at %v: %d records are left, want %d; %v", spec, c.start, len(list), c.left, err)
			}
		}
	}
}
