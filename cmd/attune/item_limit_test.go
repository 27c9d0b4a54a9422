package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestShowNamesAServerWithALowerItemLimit(t *testing.T) {
	t.Parallel()
	memcached := func(args ...string) func(*testing.T) string {
		return func(t *testing.T) string { return "memcached://" + attunetest.StartMemcached(t, args...).Addr }
	}
	valkey := func(args ...string) func(*testing.T) string {
		return func(t *testing.T) string { return "valkey://" + attunetest.StartValkey(t, args...).Addr }
	}
	for _, c := range []struct {
		name    string
		backend func(*testing.T) string
		flags   string
		want    string // the end of the warning; empty for none
	}{
		{"memcached", memcached(), "--max-item-size 32MiB", "1.0 MiB: raise its -I"},
		{"shards", memcached("-I", "2m"), "--max-item-size 32MiB --shards 2 --consistency eventual", "2.0 MiB: raise its -I"},
		{"defaults", memcached(), "", ""},
		{"valkey", valkey("--proto-max-bulk-len", "2mb"), "--max-item-size 32MiB", "2.0 MiB: raise its proto-max-bulk-len"},
		{"valkey by default", valkey(), "--max-item-size 32MiB", ""},
		{"valkey without CONFIG", valkey("--rename-command", "CONFIG", "HIDDEN"), "--max-item-size 32MiB", ""},
		{"lower without CONFIG", valkey("--rename-command", "CONFIG", "HIDDEN", "--proto-max-bulk-len", "2mb"), "--max-item-size 32MiB", "2.0 MiB: raise its proto-max-bulk-len"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			backend := c.backend(t)
			s := startServe(t, append(strings.Fields(c.flags), "--backend", backend)...)
			_, addr, _ := strings.Cut(backend, "://")
			want := fmt.Sprintf("max-item-size is 32 MiB, but the server %s takes items of at most %s", addr, c.want)
			out, errs, code := run(t, "", "show", "--server", s.addr)
			if code != 0 || (c.want != "" && !strings.Contains(out, want)) || (c.want == "" && strings.Contains(out, "max-item-size")) {
				t.Errorf("show ends with %d, and prints %s%s", code, out, errs)
			}
		})
	}
}
