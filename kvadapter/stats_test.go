package kvadapter

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/attunekv/attune"
)

// In a resharding the old store and the new ones have one cache, and the statistics count it once.
func TestStoresShareTheirCache(t *testing.T) {
	const cache, records = 64 << 20, 500
	shards, err := OpenShards(fmt.Sprintf("pebble://%s?cache=%dMiB", t.TempDir(), cache>>20))
	if err != nil {
		t.Fatal(err)
	}
	defer shards.Close()
	whole, closeWhole, err := shards.Whole()
	if err != nil {
		t.Fatal(err)
	}
	defer closeWhole()
	part, err := shards.Part(PartsOnly, 1, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer part.Close()
	for i := range uint64(records) {
		key := attune.Key{Text: []byte("k"), Hash: attune.KeyHash{i, i}}
		err = errors.Join(err, whole.Put(t.Context(), key, Record{Stamp: Stamp{Version: 1}, Value: make([]byte, 1000)}))
	}
	if err := errors.Join(err, whole.(Syncer).Sync(t.Context())); err != nil {
		t.Fatal(err)
	}
	for i := range uint64(records) {
		if _, err := whole.Get(t.Context(), attune.Key{Text: []byte("k"), Hash: attune.KeyHash{i, i}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	for _, backends := range [][]Backend{{whole}, {part}, {whole, part}} {
		sums := SumStats(backends)
		cached := sums[slices.IndexFunc(sums, func(s Stat) bool { return s.Name == "cache_bytes" })].Value
		if cached < records*1000 || cached >= 2*records*1000 {
			t.Errorf("%d stores have %d bytes in their cache", len(backends), cached)
		}
	}
}
