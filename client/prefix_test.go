package client

import (
	"errors"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune"
	"github.com/attunekv/attune/test/attunetest"
)

func TestFlushPrefixAtAMemcached(t *testing.T) {
	c := open(t, attunetest.StartMemcached(t).Addr)
	for prefix, want := range map[string]error{
		"a:": ErrNoFlushPrefix, "": memcache.ErrMalformedKey, "a b": memcache.ErrMalformedKey, "a\r\nflush_all": memcache.ErrMalformedKey,
		strings.Repeat("p", attune.MaxPrefix): ErrNoFlushPrefix, strings.Repeat("p", attune.MaxPrefix+1): memcache.ErrMalformedKey,
	} {
		if err := c.FlushPrefix(prefix); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", prefix, err, want)
		}
	}
}
