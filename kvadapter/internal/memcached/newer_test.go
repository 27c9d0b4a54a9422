package memcached_test

import (
	"net/url"
	"testing"

	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
)

func TestRestrictedServersSpareNewerRecords(t *testing.T) {
	for name, open := range map[string]func(*testing.T) kvadapter.Backend{
		"memcached without cas": func(t *testing.T) kvadapter.Backend {
			_, addr := startMemcached(t, "-C")
			return kvtest.OpenMemcached(t, addr, "?timeout=2m")
		},
		"memcached with the binary protocol": func(t *testing.T) kvadapter.Backend {
			g := startGuarded(t)
			b, err := kvadapter.Open(g.url("memcacheds", "alice", "&timeout=2m&ca="+url.QueryEscape(g.ca)))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { b.Close() })
			return b
		},
	} {
		t.Run(name, func(t *testing.T) {
			kvtest.MustSpareNewer(t, open(t))
		})
	}
}
