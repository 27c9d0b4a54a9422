package main

import (
	"bufio"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/internal/tests/attunetest"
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
	logins.send("set c 0 0 1\r\nx\r\n")
	logins.expect("STORED\r\n")

	for _, step := range []struct {
		command, server string
		code            int
		want            string
	}{
		{"show", p.addr, 0, `shop +` + shopAddr + ` +- +eventual\nlogins +` + loginsAddr + ` +logins: +eventual\nNo keyspace for shop:`},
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
