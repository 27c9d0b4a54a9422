package main

import (
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/internal/access/users"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/transport/protonum"
	"github.com/attunekv/attune/test/attunetest"
)

// sharedService is a controller with TLS, a token and a key for applications.
type sharedService struct {
	*process
	config, users string // files
}

func startSharedService(t *testing.T, args ...string) *sharedService {
	dir, listen, admin := t.TempDir(), "tls:"+attunetest.FreeAddr(t), attunetest.FreeAddr(t)
	wantRun(t, "", 0, "", "certs", "--dir", dir, "n1")
	s := &sharedService{users: file(t, "ops:secret\n"+users.KeyLine()+"\n")}
	s.config = file(t, strings.Join([]string{
		"name = n1", "listen = " + listen, "admin = " + admin, "tls-dir = " + dir, "auth-file = " + s.users, "op-timeout = " + opTimeout,
		"admin-token-file = " + file(t, strings.Repeat("t", 32)), "client-user = ops", "client-password-file = " + file(t, "secret"),
	}, "\n")+"\n")
	s.process = startServe(t, append(args, "--config", s.config, "--listen", listen, "--admin", admin)...)
	return s
}

// add adds an application, starts a proxy with its file, and returns the address of that proxy.
func (s *sharedService) add(t *testing.T, name string) (proxy, settings string) {
	t.Helper()
	settings, errs, code := run(t, "", "app", "add", name, "--config", s.config)
	if code != 0 || strings.Contains(settings, "PRIVATE KEY") || strings.Contains(errs, "not tested") {
		t.Fatalf("exit %d: %s%s", code, settings, errs)
	}
	proxy = attunetest.FreeAddr(t)
	cmd := exec.CommandContext(t.Context(), attune, "proxy", "--config", file(t, settings), "--listen", proxy, "--admin", "off")
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Wait() })
	attunetest.Eventually(t, "the proxy serves", func() bool {
		_, _, code := run(t, "", "stats", "-s", proxy)
		return code == 0
	})
	return proxy, settings
}

func TestApplicationIsAddedAndRevoked(t *testing.T) {
	t.Parallel()
	attunetest.Slow(t)
	s := startSharedService(t)
	shop, _ := s.add(t, "shop")
	blog, _ := s.add(t, "blog")
	wantRun(t, "set cart apples", 0, "STORED", "cli", "-s", shop)
	wantRun(t, "flush_all\nset post hello\nkeys", 0, "^OK\nSTORED\npost\n$", "cli", "-s", blog)
	wantRun(t, "", 0, "^apples", "get", "shop:cart", "--config", s.config)
	wantRun(t, "delete post\nexplain post", 1, `blog:post: .*\nget at n1: miss: deleted [\w.]+ ago`, "cli", "-s", blog)
	wantRun(t, "set post hello\nexplain post --json", 0, `\n  "get": "hit",\n`, "cli", "-s", blog)
	wantRun(t, "", 0, "note: shop already has items", "app", "add", "shop", "--config", s.config)
	wantRun(t, "", 2, "want 1 to 32 letters", "app", "add", "a:b", "--config", s.config)

	table := regexp.MustCompile(`\nAPPLICATION .* MEMORY\nblog +1 .* \d+ B\nshop +1 .* \d+ B\n`)
	attunetest.Eventually(t, "show lists the applications", func() bool {
		out, _, _ := run(t, "", "show", "--config", s.config)
		return table.MatchString(out)
	})
	wantRun(t, "", 0, `(?m)^\S+ +127.0.0.1 +`+shop+` +shop +v\S+ +\d{4}-\d\d-\d\d `, "show", "proxies", "--config", s.config)
	wantRun(t, "", 2, "lists no proxies to this client", "show", "proxies", "-s", blog)
	if out, _, code := run(t, "", "show", "--json", "-s", blog); code != 0 || strings.Contains(out, "shop") {
		t.Errorf("exit %d; blog is shown %s", code, out)
	}

	line, _, _ := run(t, "", "app", "revoke", "shop", "--config", s.config)
	attunetest.WriteFile(t, s.users, []byte(textOf(t, s.users)+line))
	warning := regexp.MustCompile(`^.*: ok, but logins fail\nWARNING at n1: logins of app/shop from 127.0.0.1 keep failing`)
	attunetest.Eventually(t, "show warns", func() bool {
		out, _, _ := run(t, "", "show", "--config", s.config)
		return warning.MatchString(out)
	})
	wantRun(t, "", 3, "SERVER_ERROR", "get", "cart", "-s", shop, "--timeout", "1m")
	wantRun(t, "", 0, "^hello", "get", "post", "-s", blog)
}

func TestCommandsStayInTheNamespaceOfALogin(t *testing.T) {
	t.Parallel()
	old := attunetest.StartMemcached(t)
	wantRun(t, "", 0, "STORED", "set", "cart", "apples", "-s", old.Addr)
	s := startSharedService(t, "--warm-from", "memcached://"+old.Addr+"?timeout=1m&namespace=shop")
	shop, settings := s.add(t, "shop")
	blog, _ := s.add(t, "blog")
	wantRun(t, "", 0, "STORED", "set", "post", "hello", "-s", blog)
	wantRun(t, "", 2, "the proxy of that application", "import", "-s", blog)
	wantRun(t, "", 0, "1 are in the cluster|1 is in the cluster", "import", "-s", shop)

	password := file(t, regexp.MustCompile(`(?m)^password = (.*)`).FindStringSubmatch(settings)[1])
	asShop := func(args ...string) []string {
		return append(args, "--config", s.config, "--user", "app/shop", "--password-file", password)
	}
	all, own := filepath.Join(t.TempDir(), "all"), filepath.Join(t.TempDir(), "own")
	wantRun(t, "", 0, "2 items", "snapshot", "save", all, "--config", s.config)
	wantRun(t, "", 0, "1 item", "snapshot", "save", own, "--config", s.config, "--user", "app/shop")
	wantRun(t, "", 2, "has the namespace shop", asShop("top", "--once")...)
	wantRun(t, "", 1, "^shop:blog:post: ", asShop("explain", "blog:post", "--admin", s.admin)...)
	wantRun(t, "", 0, "", asShop("trace", "flush_all")...)
	wantRun(t, "", 1, "NOT_FOUND", "get", "cart", "-s", shop)
	wantRun(t, "set post newer", 0, "STORED", "cli", "-s", blog)
	wantRun(t, "", 0, "restored 1 items", "snapshot", "restore", all, "-s", shop)
	wantRun(t, "", 0, "^apples", "get", "cart", "-s", shop)
	wantRun(t, "", 0, "^newer", "get", "post", "-s", blog)
}

func TestApplicationNeedsAKeyAndNewControllers(t *testing.T) {
	t.Parallel()
	wantRun(t, "", 2, "need auth-file", "app", "add", "shop", "--admin", startServe(t).admin)
	members := []status.Member{{Name: "n1", Listen: "a:1", ListenAlso: "tls:a:2", Protocol: protonum.Current}, {Name: "n2", Listen: "b:1", State: status.Left}}
	if servers, err := clientAddresses(&status.Summary{Members: members}, io.Discard); err != nil || strings.Join(servers, ",") != "tls:a:2" {
		t.Errorf("the addresses are %v: %v", servers, err)
	}
	members[1].State = status.Ready
	if _, err := clientAddresses(&status.Summary{Members: members}, io.Discard); err == nil || !strings.Contains(err.Error(), "upgrade all controllers") {
		t.Errorf("with an old controller: %v", err)
	}
}
