package main

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// A cluster with keyspaces takes over from servers whose hash is unknown, and then follows the hashing of its clients.
func TestClientHashingCommands(t *testing.T) {
	t.Parallel()
	a, b := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	storeMany(t, a.Addr, 20)
	old, listen := "memcached://"+b.Addr+","+a.Addr+"?hash=any&timeout=1m", attunetest.FreeAddr(t)
	p := startServe(t, "--listen", listen, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t),
		"--op-timeout", opTimeout, "--keyspaces", "k1 level=linearizable", "--warm-from", old)
	want := func(code int, pattern string, args ...string) {
		t.Helper()
		out, errs, got := run(t, "", append(args, "--admin", p.admin)...)
		if got != code || !regexp.MustCompile(pattern).MatchString(out+errs) {
			t.Fatalf("%s: exit %d, want %d and %s:\n%s%s", strings.Join(args, " "), got, code, pattern, out, errs)
		}
	}
	want(0, "listed 20 items: 20 are in the cluster", "import", "--force")
	want(2, "export must know", "export", old)

	list := fmt.Sprintf("memcached://%s,127.0.0.1:1?hash=dalli", listen)
	want(2, `add \?hash=`, "shards", "--client-hashing", "memcached://a:1,b:1")
	want(0, "client-hashing = "+regexp.QuoteMeta(list), "shards", "--client-hashing", list)
	want(0, `(?s)k1 .*client-hashing=.*, "" .*client-hashing=`, "keyspace")
	want(0, listen+` +n1 +3, 5\n127.0.0.1:1 +none matches +4, 6\n`, "show", "shards")
	want(0, "Too few different keys", "show", "hashing")
	want(0, "The cluster has 4 shards. Set shards = 3", "shards", "3")
	want(0, "do not follow", "shards", "--client-hashing", "")
	want(0, `(?s)k1 +linearizable +- +1 +3 +10% +11 .*"" +linearizable +- +3 +3 +90% +9 `, "keyspace")
}

// A command that needs a map of shards makes one, unless it is mistyped. In a full cache it reports the evictions.
func TestCommandsPrepareAFullCache(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"keyspace set img: memory=50%", "shards --client-hashing memcached://127.0.0.1:1?hash=ketama"} {
		p := startServe(t, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
			"--consistency", "linearizable", "--data-dir", t.TempDir(), "--memory-limit", "16MiB")
		run(t, "", "bench", "--server", p.addr, "--keys", "2000", "--value-size", "10000", "--conns", "1", "--ops", "1", "--warmup", "0")
		if _, errs, code := run(t, "", strings.Fields(command+"x --admin "+p.admin)...); code == 0 || strings.Contains(errs, "shards 1") {
			t.Errorf("%sx: exit %d: %s", command, code, errs)
		}
		out, _, code := run(t, "", strings.Fields(command+" --dry-run --admin "+p.admin)...)
		namesServer := strings.Contains(out, "Server 127.0.0.1:1 matches")
		if code != 0 || !strings.Contains(out, "evicts about") || namesServer != strings.Contains(command, "hashing") {
			t.Errorf("%s --dry-run: exit %d: %s", command, code, out)
		}
		_, errs, code := run(t, "", strings.Fields(command+" --evict --admin "+p.admin)...)
		if code != 0 || !regexp.MustCompile(`^The change evicts about (?s:.*)shards 1 first(?s:.*)Items evicted to make room`).MatchString(errs) {
			t.Errorf("%s: exit %d: %s", command, code, errs)
		}
	}
}
