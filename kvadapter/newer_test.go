package kvadapter_test

import (
	"errors"
	"net/url"
	"testing"

	"github.com/attunekv/attune/internal/tests/attunetest"
	"github.com/attunekv/attune/kvadapter"
)

func TestRestrictedServersSpareNewerRecords(t *testing.T) {
	for name, open := range map[string]func(*testing.T) kvadapter.Backend{
		"memcached without cas": func(t *testing.T) kvadapter.Backend {
			_, addr := startMemcached(t, "-C")
			return openMemcached(t, addr, "?timeout=2m")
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
		"valkey without the permission for scripts": func(t *testing.T) kvadapter.Backend {
			server := attunetest.StartValkey(t)
			if _, err := server.Do("ACL SETUSER default -eval"); err != nil {
				t.Fatal(err)
			}
			return openValkey(t, "valkey://"+server.Addr+"?timeout=2m")
		},
	} {
		t.Run(name, func(t *testing.T) {
			b := open(t)
			for n, step := range []struct {
				write kvadapter.Write
				want  string
			}{
				{kvadapter.Write{Record: mrec(1, "old")}, "old"},
				{kvadapter.Write{Record: mrec(2, "new")}, "new"},
				{kvadapter.Write{Record: mrec(1, "old")}, "new"},
				{kvadapter.Write{Record: mrec(1, ""), Delete: true}, "new"},
				{kvadapter.Write{Record: mrec(2, ""), Delete: true}, ""},
			} {
				w := step.write
				w.Key, w.UpTo = mkey("k"), w.Record.Stamp.Version
				if err := w.To(t.Context(), b); err != nil {
					t.Fatal(err)
				}
				rec, err := b.Get(t.Context(), w.Key, nil)
				if string(rec.Value) != step.want || errors.Is(err, kvadapter.ErrNotFound) != (step.want == "") {
					t.Fatalf("after step %d: %q, %v; want %q", n, rec.Value, err, step.want)
				}
			}
		})
	}
}
