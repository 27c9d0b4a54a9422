package memcached_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// Records of a new size get the pages that deletions have freed. With a window of an hour, memcached itself moves none.
func TestFreePagesGoToOtherSizes(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	server := attunetest.StartMemcached(t, "-m", "32", "-o", "slab_automove_window=1800")
	m := kvtest.OpenManaged(t, "memcached://"+server.Addr)
	capacity := m.MustMeasure().Capacity
	old := kvtest.Filler{Managed: m, Record: kvtest.Record(1, strings.Repeat("v", 20_000))}
	old.Fill(capacity, capacity)
	for i, key := range old.Keys {
		if i%8 > 0 {
			m.MustWrite(kvadapter.Write{Key: kvtest.Key(key), Kind: kvadapter.Delete})
		}
	}
	young := kvtest.Filler{Managed: m, Record: kvtest.Record(1, strings.Repeat("v", 4000)), Next: old.Next}
	for range 30 {
		young.Fill(1, capacity) // one batch of half a page
		attunetest.Eventually(t, "no page is moving", func() bool {
			return slices.Contains(tell(t, server, "stats"), "STAT slab_reassign_running 0")
		})
	}
	if got := m.MustMeasure(); got.Evictions != 0 || !got.HasRoom {
		t.Errorf("%+v", got)
	}
}

func TestCapacityFollowsOptionsOfMemcached(t *testing.T) {
	for name, args := range map[string][]string{
		"values too small for extstore": {"-m", "32", "-o", "ext_item_size=100000,ext_page_size=8,ext_path=" + t.TempDir() + "/ext:128m"},
		"memory file":                   {"-m", "64", "-e", t.TempDir() + "/memory"},
		"slab sizes":                    {"-m", "32", "-o", "slab_sizes=200-1000-40000"},
	} {
		t.Run(name, func(t *testing.T) {
			f := kvtest.Filler{Managed: kvtest.OpenManaged(t, kvtest.MemcachedURL(t, args...)), Record: kvtest.Record(1, strings.Repeat("v", 20_000))}
			for range 20 {
				f.Fill(2<<20, f.MustMeasure().Capacity)
			}
			if got := f.MustMeasure(); got.Evictions != 0 || got.Capacity < 12<<20 {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestExtstoreHasRoomOnItsDisk(t *testing.T) {
	t.Parallel()
	f := kvtest.Filler{Record: kvtest.Record(1, strings.Repeat("v", 20_000)),
		Managed: kvtest.OpenManaged(t, kvtest.MemcachedURL(t, "-m", "32", "-o", "ext_page_size=8,ext_path="+t.TempDir()+"/ext:128m"))}
	f.Fill(40<<20, 1<<30)
	if got := f.MustMeasure(); !got.HasRoom || got.Capacity < 3*got.Memory {
		t.Errorf("%+v", got)
	}
}

func TestFixedPagesAreRecognized(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]bool{"": false, "-o no_modern": true, "-o slab_automove=0": true, "-M -o no_modern": false} {
		if got := kvtest.OpenManaged(t, kvtest.MemcachedURL(t, strings.Fields(args)...)).MustMeasure(); got.FixedPages != want {
			t.Errorf("with %q: %+v", args, got)
		}
	}
}
