package main

import (
	"bufio"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/cmd/attune/internal/move"
	"github.com/attunekv/attune/internal/access/namespace"
	"github.com/attunekv/attune/test/attunetest"
)

func TestOneApplicationMovesInAndOut(t *testing.T) {
	t.Parallel()
	old, plain := attunetest.StartMemcached(t), attunetest.StartMemcached(t)
	shopAddr, loginsAddr := attunetest.FreeAddr(t), attunetest.FreeAddr(t)
	p := startServe(t, "--listen", "127.0.0.1:0,"+shopAddr+"?namespace=shop,"+loginsAddr+"?namespace=logins",
		"--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout, "--keyspaces", "logins: memory=20%",
		"--warm-from", "memcached://"+old.Addr+"?timeout=1m&namespace=shop")
	before, after := dial(t, "tcp", old.Addr), dial(t, "tcp", plain.Addr)
	shop, logins := dial(t, "tcp", shopAddr), dial(t, "tcp", loginsAddr)
	long := strings.Repeat("k", 250)
	before.send("set a 0 0 1\r\n1\r\nset b 0 0 1\r\n2\r\nset " + long + " 0 0 1\r\n3\r\n")
	before.expect("STORED\r\nSTORED\r\nSTORED\r\n")
	before.Close() // the import refuses while others use the old server
	logins.send("set c 0 0 1\r\nx\r\n")
	logins.expect("STORED\r\n")

	for _, step := range []struct {
		command, server string
		code            int
		want            string
	}{
		{"show", p.addr, 0, `shop +` + shopAddr + ` +- +linearizable\nlogins +` + loginsAddr + ` +logins: +linearizable\nNo keyspace for shop:`},
		{"import", p.addr, 2, "give --server an address with the namespace"},
		{"import", loginsAddr, 2, "give --server an address with the namespace"},
		{"import", shopAddr, 1, `(?s)listed 3 items: 2 are in the cluster.*not copied: "` + long},
	} {
		out, errs, code := run(t, "", step.command, "--server", step.server)
		if code != step.code || !regexp.MustCompile(step.want).MatchString(out+errs) {
			t.Fatalf("%s: exit %d, want %d and %s:\n%s%s", step.command, code, step.code, step.want, out, errs)
		}
	}

	cmd := exec.Command(attune, "export", "memcached://"+plain.Addr+"?timeout=1m&namespace=shop", "--follow", "--admin", p.admin)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	lines := bufio.NewReader(stdout)
	for _, want := range []string{"stored 2 items", "following"} {
		if line, err := lines.ReadString('\n'); err != nil || !strings.HasPrefix(line, want) {
			t.Fatalf("export: %q, %v", line, err)
		}
	}
	logins.send("set a 0 0 1\r\nx\r\nflush_all\r\n")
	logins.expect("STORED\r\nOK\r\n")
	shop.send("delete b\r\n")
	shop.expect("DELETED\r\n")
	client := memcache.New(plain.Addr)
	client.Timeout = patience
	defer client.Close()
	gone := func(key string) func() bool {
		return func() bool {
			_, err := client.Get(key)
			return err == memcache.ErrCacheMiss
		}
	}
	attunetest.Eventually(t, "the deleted key is removed", gone("b"))
	after.send("get a c logins:c\r\n")
	after.expect("VALUE a 0 1\r\n1\r\nEND\r\n")
	shop.send("flush_all\r\n")
	shop.expect("OK\r\n")
	attunetest.Eventually(t, "the flush of the namespace empties the plain server", gone("a"))
}

func TestWarmFromWithoutTheNamespaceWarns(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		port, old string
		warns     bool
	}{
		{"?namespace=shop", "", true},
		{"?namespace=shop", "?namespace=shop", false},
		{"", "", false},
	} {
		_, errs, code := run(t, "", "serve", "--check", "--listen", "127.0.0.1:8000,127.0.0.1:8001"+c.port, "--warm-from", "memcached://127.0.0.1:8002"+c.old)
		if code != 0 || strings.Contains(errs, "flush_all fails in every namespace") != c.warns {
			t.Errorf("%+v: exit %d: %s", c, code, errs)
		}
	}
}

func TestImportCountsOnlyEvictionsInItsKeyspaces(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
		"--memory-limit", "32MiB", "--keyspaces", "shop: memory=40%, logins:big: memory=20%")
	want := map[namespace.Prefix]bool{"shop:": false, "logins:": true, "blog:": false}
	evictions := make(map[namespace.Prefix]func() int64)
	for prefix := range want {
		evictions[prefix] = move.WatchImportEvictions(t.Context(), client.Access{}, string(prefix), p.addr)
	}
	w, value := dial(t, "tcp", p.addr), strings.Repeat("v", 100_000)
	fillAndCheck := func(keyPrefix string) {
		for i := range 400 {
			w.send(fmt.Sprintf("set %s%d 0 0 %d\r\n%s\r\n", keyPrefix, i, len(value), value))
			w.expect("STORED\r\n")
		}
		for prefix, counted := range want {
			if n := evictions[prefix](); (n > 0) != counted {
				t.Errorf("after filling %s, an import into %s counts %d evictions", keyPrefix, prefix, n)
			}
		}
	}
	fillAndCheck("logins:big:")
	want["blog:"] = true // it shares the keyspace of all other keys
	fillAndCheck("other:")
}

func TestExportOfANamespaceExplainsWhatItLacks(t *testing.T) {
	t.Parallel()
	backend, plain, shopAddr := attunetest.StartMemcached(t), attunetest.StartMemcached(t), attunetest.FreeAddr(t)
	p := startServe(t, "--listen", "127.0.0.1:0,"+shopAddr+"?namespace=shop", "--backend", "memcached://"+backend.Addr, "--hot-cache", "0")
	export := func(name string, wantCode int, want string) {
		t.Helper()
		out, errs, code := run(t, "", "export", "memcached://"+plain.Addr+"?timeout=1m&namespace="+name, "--admin", p.admin)
		if code != wantCode || !regexp.MustCompile(want).MatchString(out+errs) {
			t.Errorf("exit %d, want %d and %s:\n%s%s", code, wantCode, want, out, errs)
		}
	}
	set := func(addr, key string) {
		w := dial(t, "tcp", addr)
		w.send("set " + key + " 0 0 1\r\n1\r\n")
		w.expect("STORED\r\n")
	}
	set(p.addr, "other")
	set(shopAddr, strings.Repeat("k", 245)) // the longest key that fits
	export("shop", 0, `^stored 1 items.*\n$`)
	export("shpo", 0, "found no item in the namespace shpo")
	set(shopAddr, strings.Repeat("k", 246))
	export("shop", 1, `^stored 1 items.*\nnot copied: "k{222}#.*\nexport incomplete: 1 items`)
	loseValue(t, backend, "other")
	export("shop", 1, `1 items are missing.*\n.*may belong to other namespaces`)
}
