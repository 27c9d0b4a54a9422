package pebble

import (
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/kvadapter/internal/base"
)

const (
	testSize  = LeastShardSize
	testValue = 20_000
)

// bounded is a store of testSize in memory.
type bounded struct {
	*Store
	t        *testing.T
	warnings *observer.ObservedLogs
	random   *rand.ChaCha8
}

func openBounded(t *testing.T) *bounded {
	core, warnings := observer.New(zap.WarnLevel)
	s, err := openPebble(pebbleOptions{URL{dir: "/d/bytes", cache: 1 << 20, size: testSize}, vfs.NewMem()}, zap.New(core))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return &bounded{s, t, warnings, rand.NewChaCha8([32]byte{})}
}

// put stores a value that does not compress.
func (b *bounded) put(key int) {
	value := make([]byte, testValue)
	_, _ = b.random.Read(value)
	if err := b.Put(b.t.Context(), testPebbleKey(fmt.Sprint(key)), base.Record{Stamp: base.Stamp{Gen: 1, Version: 1}, Value: value}); err != nil {
		b.t.Fatal(err)
	}
}

func TestBulkPebbleStaysWithinItsSize(t *testing.T) {
	t.Parallel()
	b := openBounded(t)
	kept := int(b.Capacity() / (testValue + DiskOverhead))
	if kept*testValue < testSize/2 {
		t.Errorf("%d values are less than half of the size", kept)
	}
	for key := range 4 * kept {
		if key >= kept {
			if err := b.Delete(t.Context(), testPebbleKey(fmt.Sprint(key-kept))); err != nil {
				t.Fatal(err)
			}
		}
		b.put(key)
		if tables, mark := b.measure(), b.bound.percent(100); tables > mark {
			t.Fatalf("the tables have %d bytes after %d values, and the log leaves %d", tables, key, mark)
		}
	}
	for key := 3 * kept; key < 4*kept; key++ {
		if _, err := b.Get(t.Context(), testPebbleKey(fmt.Sprint(key)), nil); err != nil {
			t.Fatal(key, err)
		}
	}
	if b.warnings.Len() > 0 {
		t.Error(b.warnings.All())
	}
}

// A follower with a smaller size than its leader gets more than it has room for.
func TestPebbleExceedsItsSizeRatherThanHang(t *testing.T) {
	t.Parallel()
	b := openBounded(t)
	for key := range testSize / testValue {
		b.put(key)
	}
	if b.warnings.FilterMessageSnippet("more disk space than size allows").Len() == 0 {
		t.Error("there is no warning")
	}
}

func TestHashRangesCoverAllKeys(t *testing.T) {
	for _, n := range []int64{1, 2, 7, 1000} {
		for _, start := range []uint64{0, 1 << 63, math.MaxUint64} {
			all := hashRanges(start, n)
			if len(all) != int(n) || start < all[0].from || start > all[0].last {
				t.Fatalf("%d ranges from %x: there are %d, the first is %x", n, start, len(all), all[0])
			}
			for i, span := range all {
				if next := all[(i+1)%len(all)]; span.last+1 != next.from {
					t.Fatalf("%x is followed by %x", span, next)
				}
			}
		}
	}
}
