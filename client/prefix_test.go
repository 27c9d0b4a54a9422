package client

import (
	"errors"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/internal/tests/attunetest"
)

func TestFlushPrefixDeletesTheReservedKey(t *testing.T) {
	c := open(t, attunetest.StartMemcached(t).Addr)
	must(t, set(c, attune.FlushKey+"a:", "so that memcached responds as attune does"))
	must(t, c.FlushPrefix("a:"))
	for prefix, want := range map[string]error{"a:": ErrNoFlushPrefix, "": memcache.ErrMalformedKey, "a b": memcache.ErrMalformedKey} {
		if err := c.FlushPrefix(prefix); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", prefix, err, want)
		}
	}
}
