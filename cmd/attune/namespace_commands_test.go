package main

import (
	"bufio"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// applications is a controller with the namespaces shop and logins, and a port whose flush_all covers a+b:.
type applications struct {
	*process
	shop, logins, narrow string
}

// startApplications starts such a controller, and stores an item for each application.
func startApplications(t *testing.T, args ...string) *applications {
	a := &applications{shop: attunetest.FreeAddr(t), logins: attunetest.FreeAddr(t), narrow: attunetest.FreeAddr(t)}
	listen := fmt.Sprintf("127.0.0.1:0,%s?namespace=shop,%s?namespace=logins,%s?flush-prefix=a+b:", a.shop, a.logins, a.narrow)
	for i := range 63 { // together they are longer than a line of a response may be
		listen += fmt.Sprintf("&flush-prefix=%0200d", i)
	}
	a.process = startServe(t, append(args, "--listen", listen, "--admin", attunetest.FreeAddr(t), "--op-timeout", opTimeout,
		"--peer", attunetest.FreeAddr(t), "--gossip", attunetest.FreeAddr(t))...)
	wantRun(t, "set shop:cart apples\nset logins:session secret\nset a+b:c 1\nset cart plain", 0, "", "cli", "-s", a.addr)
	return a
}

// wantRun runs attune, and checks its exit status and that its output matches a pattern.
func wantRun(t *testing.T, stdin string, code int, pattern string, args ...string) {
	t.Helper()
	out, errs, have := run(t, stdin, args...)
	if have != code || !regexp.MustCompile(pattern).MatchString(out+errs) {
		t.Errorf("%q %q: exit %d, want %d and %s:\n%s%s", stdin, args, have, code, pattern, out, errs)
	}
}

// wantKeys checks which of the given stored keys exist. A key that must be absent has a minus in front.
func (a *applications) wantKeys(t *testing.T, keys ...string) {
	t.Helper()
	for _, key := range keys {
		key, absent := strings.CutPrefix(key, "-")
		if _, _, code := run(t, "", "exists", key, "-s", a.addr); (code == 1) != absent || code > 1 {
			t.Errorf("exists %s: exit %d", key, code)
		}
	}
}

func TestCommandsStayInTheNamespace(t *testing.T) {
	t.Parallel()
	for name, args := range map[string][]string{
		"eventual":            nil,
		"linearizable":        {"--consistency", "linearizable"},
		"shards and keyspace": {"--consistency", "causal", "--shards", "4", "--keyspaces", "shop: level=sequential"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := startApplications(t, args...)
			long := strings.Repeat("k", 250)
			wantRun(t, "", 0, "^STORED", "trace", "set", long, "v", "-s", a.shop)
			wantRun(t, "", 0, "^apples\n", "trace", "get", "cart", "-s", a.shop)
			wantRun(t, "", 0, "^apples\n", "trace", "get", "cart", "-s", a.shop, "--admin", a.admin)
			wantRun(t, "", 0, "^plain\n", "trace", "get", "cart", "--admin", a.admin)
			wantRun(t, "", 1, "NOT_FOUND", "trace", "get", "logins:session", "-s", a.shop)
			wantRun(t, "", 0, "^shop:cart: ", "explain", "cart", "-s", a.shop)
			wantRun(t, "", 0, "^shop:k+#", "explain", long, "-s", a.shop)
			wantRun(t, "", 1, "^shop:logins:session: ", "explain", "logins:session", "-s", a.shop)

			all, own := filepath.Join(t.TempDir(), "all"), filepath.Join(t.TempDir(), "own")
			wantRun(t, "", 0, "saved 5 items", "snapshot", "save", all, "-s", a.addr)
			wantRun(t, "", 0, "saved 2 items.*\n.*only the namespace shop", "snapshot", "save", own, "-s", a.shop)
			wantRun(t, "snapshot save "+own, 0, "saved 2 items", "cli", "-s", a.shop)
			wantRun(t, "", 0, `"shop:cart"`, "snapshot", "inspect", "--list", own)

			wantRun(t, "", 0, "^OK", "trace", "flush_all", "-s", a.shop)
			a.wantKeys(t, "-shop:cart", "logins:session", "a+b:c", "cart")
			wantRun(t, "", 0, "^OK", "trace", "flush_all", "-s", a.narrow)
			a.wantKeys(t, "logins:session", "-a+b:c", "cart")

			wantRun(t, "", 0, "restored 2 items.*\nleft out 3 items", "snapshot", "restore", all, "-s", a.shop)
			a.wantKeys(t, "shop:cart", "-shop:logins:session", "-shop:shop:cart", "-a+b:c")
			wantRun(t, "", 0, "^v\n", "get", long, "-s", a.shop)
			wantRun(t, "", 1, "restored 0 items.*\nleft out 2 items", "snapshot", "restore", own, "-s", a.logins)
		})
	}
}

func TestExportStaysInTheNamespace(t *testing.T) {
	t.Parallel()
	plain, a := attunetest.StartMemcached(t), startApplications(t)
	url := "memcached://" + plain.Addr + "?timeout=1m"
	wantRun(t, "", 2, "the URL has the namespace logins, but this address has shop", "export", url+"&namespace=logins", "-s", a.shop)
	wantRun(t, "", 0, "^stored 1 items", "export", url+"&namespace=shop", "-s", a.shop)
	wantRun(t, "", 0, "^stored 1 items", "export", url, "-s", a.shop, "--admin", a.admin)
	wantRun(t, "", 0, "^stored 1 items", "export", url, "-s", a.shop)
	w := dial(t, "tcp", plain.Addr)
	w.send("get cart shop:cart logins:session\r\n")
	w.expect("VALUE cart 0 6\r\napples\r\nEND\r\n")
}

func TestWatchStaysInTheNamespace(t *testing.T) {
	t.Parallel()
	a := startApplications(t)
	cmd := exec.Command(attune, "watch", "-s", a.shop)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	first := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(stdout).ReadString('\n')
		first <- line
	}()
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	w := dial(t, "tcp", a.addr)
	attunetest.Eventually(t, "watch prints a change", func() bool {
		w.send("set logins:session 0 0 1\r\n1\r\nset shop:cart 0 0 1\r\n1\r\n")
		w.expect("STORED\r\nSTORED\r\n")
		return len(first) > 0
	})
	if line := <-first; !strings.Contains(line, " set    cart ") {
		t.Errorf("watch prints %q", line)
	}
}

func TestCommandsForTheWholeClusterRefuseANamespace(t *testing.T) {
	t.Parallel()
	a := startApplications(t, "--consistency", "linearizable", "--shards", "2", "--enable-faults")
	const refusal = "this address or login has the namespace shop"
	for _, command := range []string{
		"top", "verify --time 1s", "keyspace set logins: max-ttl=1s", "keyspace remove logins:", "keyspace cancel", "shards 4", "leader transfer",
		"join " + a.narrow, "fault clear", "recover --force-new-cluster", "leave",
	} {
		wantRun(t, "", 2, refusal, append(strings.Fields(command), "-s", a.shop)...)
	}
	wantRun(t, "", 2, refusal, "top", "-s", a.shop, "--admin", a.admin)
	wantRun(t, "top", 3, refusal, "cli", "-s", a.shop)
	for _, command := range []string{"show", "show shards", "show keyspaces", "keyspace", "ready", "join", "fault list"} {
		wantRun(t, "", 0, "", append(strings.Fields(command), "-s", a.shop)...)
	}
	wantRun(t, "", 0, "", "top", "--json", "-s", a.narrow)
	wantRun(t, "top --json", 0, "", "cli", "--admin", a.admin)
}

func TestTracedFlushKeepsToThePrefixOfItsUser(t *testing.T) {
	t.Parallel()
	password := file(t, "s3cret")
	line, errs, code := run(t, "s3cret\n", "passwd", "shop", "--flush-prefix", "shop:")
	if code != 0 {
		t.Fatal(errs)
	}
	p := startServe(t, "--auth-file", file(t, line), "--admin-token-file", password, "--admin", attunetest.FreeAddr(t))
	wantRun(t, "set shop:a 1\nset b 2\ntrace flush_all\nexists shop:a\nexists b", 1, `(?s)OK\n.*\n0\n1\n$`,
		"cli", "-s", p.addr, "--user", "shop", "--password-file", password, "--admin-token-file", password)
}

// With both addresses, these commands need no login at an address without a namespace.
func TestAdminCommandsAtAPlainPortNeedNoLogin(t *testing.T) {
	t.Parallel()
	line, errs, code := run(t, "s3cret\n", "passwd", "shop")
	if code != 0 {
		t.Fatal(errs)
	}
	plain, shop, token := attunetest.FreeAddr(t), attunetest.FreeAddr(t), file(t, "s3cret")
	p := startServe(t, "--listen", plain+","+shop+"?namespace=shop", "--auth-file", file(t, line), "--admin-token-file", token, "--admin", attunetest.FreeAddr(t))
	for _, command := range []string{"top --json", "trace flush_all", "snapshot save -"} {
		args := append(strings.Fields(command), "--admin", p.admin, "--admin-token-file", token, "-s")
		wantRun(t, "", 0, "", append(args, plain)...)
		if _, errs, code := run(t, "", append(args, shop)...); code < 2 || !strings.Contains(errs, "for its namespace") {
			t.Errorf("%s: exit %d: %s", command, code, errs)
		}
	}
}
