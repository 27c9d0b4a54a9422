package kvadapter_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

// Records of a new size get the pages that deletions have freed. With a window of an hour, memcached itself moves none.
func TestFreePagesGoToOtherSizes(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	server := attunetest.StartMemcached(t, "-m", "32", "-o", "slab_automove_window=3600")
	m := openManaged(t, "memcached://"+server.Addr)
	capacity := m.measure().Capacity
	old := filler{managed: m, rec: mrec(1, strings.Repeat("v", 20_000))}
	old.fill(capacity, capacity)
	for i, key := range old.keys {
		if i%8 > 0 {
			m.write(kvadapter.Write{Key: mkey(key), Delete: true})
		}
	}
	young := filler{managed: m, rec: mrec(1, strings.Repeat("v", 4000)), next: old.next}
	for range 30 {
		young.fill(1, capacity) // one batch of half a page
		attunetest.Eventually(t, "no page is moving", func() bool {
			return slices.Contains(tell(t, server, "stats"), "STAT slab_reassign_running 0")
		})
	}
	if got := m.measure(); got.Evictions != 0 || !got.HasRoom {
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
			f := filler{managed: openManaged(t, memcachedURL(t, args...)), rec: mrec(1, strings.Repeat("v", 20_000))}
			for range 20 {
				f.fill(2<<20, f.measure().Capacity)
			}
			if got := f.measure(); got.Evictions != 0 || got.Capacity < 12<<20 {
				t.Errorf("%+v", got)
			}
		})
	}
}

func TestExtstoreHasRoomOnItsDisk(t *testing.T) {
	t.Parallel()
	f := filler{rec: mrec(1, strings.Repeat("v", 20_000))}
	f.managed = openManaged(t, memcachedURL(t, "-m", "32", "-o", "ext_page_size=8,ext_path="+t.TempDir()+"/ext:128m"))
	f.fill(40<<20, 1<<30)
	if got := f.measure(); !got.HasRoom || got.Capacity < 3*got.Memory {
		t.Errorf("%+v", got)
	}
}

func TestFixedPagesAreRecognized(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]bool{"": false, "-o no_modern": true, "-o slab_automove=0": true, "-M -o no_modern": false} {
		if got := openManaged(t, memcachedURL(t, strings.Fields(args)...)).measure(); got.FixedPages != want {
			t.Errorf("with %q: %+v", args, got)
		}
	}
}
