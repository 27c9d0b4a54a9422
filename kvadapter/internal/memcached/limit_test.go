package memcached_test

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/test/attunetest"
)

// limitOf is the size limit that b reports for a key.
func limitOf(b kvadapter.Backend, key attune.Key) int {
	low, high := 0, 64<<20
	for low < high {
		if mid := (low + high + 1) / 2; b.(kvadapter.Expirer).Takes(key, mid) == nil {
			low = mid
		} else {
			high = mid - 1
		}
	}
	return low
}

// TestMemcachedSizeLimit: a value within the reported limit is stored, for keys of any length
// and kind, and a slightly larger one is not.
func TestMemcachedSizeLimit(t *testing.T) {
	for _, test := range []struct {
		name string
		args []string
	}{{"default", nil}, {"small", []string{"-I", "128k", "-o", chunkOption(t, 64)}}, {"large", []string{"-I", "4m"}}, {"without cas", []string{"-C"}}} {
		t.Run(test.name, func(t *testing.T) {
			addr := attunetest.StartMemcached(t, test.args...).Addr
			b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
			attunetest.Eventually(t, "the limit is known", func() bool {
				err := b.(kvadapter.Expirer).Takes(kvtest.Key("k"), 5<<20)
				return errors.Is(err, kvadapter.ErrTooLarge)
			})
			for _, key := range []string{"k", strings.Repeat("k", 250), "with space", strings.Repeat("\xff", 250)} {
				most := limitOf(b, kvtest.Key(key))
				rec := kvadapter.Record{Stamp: kvadapter.Stamp{Gen: 1, Version: 2}, Value: bytes.Repeat([]byte("v"), most)}
				if err := b.Put(t.Context(), kvtest.Key(key), rec); err != nil {
					t.Errorf("key of %d bytes: %d bytes are too many after all: %v", len(key), most, err)
				}
				rec.Value = append(rec.Value, make([]byte, 64)...)
				if err := b.Put(t.Context(), kvtest.Key(key), rec); !errors.Is(err, kvadapter.ErrTooLarge) {
					t.Errorf("key of %d bytes: %d bytes are taken, though %d would be refused: %v", len(key), len(rec.Value), most+1, err)
				}
			}
		})
	}
}

// TestMemcachedLimitChanges: a server that is another, at the same address, is asked
// anew; each of many has its own limit.
func TestMemcachedLimitChanges(t *testing.T) {
	t.Parallel()
	socket := filepath.Join(t.TempDir(), "one.sock")
	one, two := attunetest.StartMemcached(t, "-s", socket, "-I", "2m"), attunetest.StartMemcached(t)
	servers := []string{one.Addr, two.Addr}
	b := kvtest.OpenMemcached(t, strings.Join(servers, ","), "?timeout=2m")
	large, small := kvtest.Key(on(t, servers, 0, 1)[0]), kvtest.Key(on(t, servers, 1, 1)[0])
	says := func(key attune.Key, size int, want error) {
		t.Helper()
		attunetest.Eventually(t, "the limit is known", func() bool { return errors.Is(b.(kvadapter.Expirer).Takes(key, size), want) })
	}
	says(large, 3<<19, nil)
	says(small, 3<<19, kvadapter.ErrTooLarge)
	kvtest.MustPut(t, b, string(large.Text), kvtest.Record(1, "v"))
	one.Kill()
	says(large, 3<<19, nil) // an unreachable server keeps its limit
	attunetest.StartMemcached(t, "-s", socket)
	attunetest.Eventually(t, "it is back", func() bool { return b.Put(t.Context(), large, kvtest.Record(1, "v")) == nil })
	says(large, 3<<19, kvadapter.ErrTooLarge)
}

// TestMemcachedThatIsAway: what none may take that was started without options is not
// taken for granted.
func TestMemcachedThatIsAway(t *testing.T) {
	addr := attunetest.FreeAddr(t)
	b := kvtest.OpenMemcached(t, addr, "?timeout=2m")
	if err := b.(kvadapter.Expirer).Takes(kvtest.Key("k"), 1000<<10); err != nil {
		t.Error(err)
	}
	kvtest.MustFail(t, b.(kvadapter.Expirer).Takes(kvtest.Key("k"), 1<<20), kvadapter.ErrUnavailable, addr)
}

// TestMemcachedWithUnknownLimit takes what one without options does.
func TestMemcachedWithUnknownLimit(t *testing.T) {
	b := kvtest.OpenMemcached(t, answering(t, "ERROR\r\n"), "?timeout=2m")
	if err := b.(kvadapter.Expirer).Takes(kvtest.Key("k"), 1000<<10); err != nil {
		t.Error(err)
	}
	attunetest.Eventually(t, "it has answered", func() bool {
		return errors.Is(b.(kvadapter.Expirer).Takes(kvtest.Key("k"), 1<<20), kvadapter.ErrTooLarge)
	})
}

// chunkOption returns the option for the size of the largest chunk, which memcached takes in bytes before 1.6.24.
func chunkOption(t *testing.T, kib int) string {
	t.Helper()
	c := attunetest.StartMemcached(t).Dial()
	fmt.Fprint(c, "version\r\n")
	var minor, patch int
	if _, err := fmt.Fscanf(c, "VERSION 1.%d.%d", &minor, &patch); err != nil {
		t.Fatal(err)
	}
	if minor < 6 || (minor == 6 && patch < 24) {
		return fmt.Sprint("slab_chunk_max=", kib<<10)
	}
	return fmt.Sprint("slab_chunk_max=", kib)
}
