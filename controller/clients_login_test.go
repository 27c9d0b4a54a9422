package controller

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// TestClientsLogIn has clients that people use do so, and speak TLS if they can.
func TestClientsLogIn(t *testing.T) {
	attunetest.Slow(t)
	t.Parallel()
	p := newPKI(t)
	cfg := p.config()
	cfg.AuthFile = authFile(t, hashed(t, "user", "secret", ""))
	n := start(t, cfg)
	port := func(addr string) string { return addr[strings.LastIndexByte(addr, ':')+1:] }
	secure, plain, ca := port(n.Addrs()[0]), port(n.Addrs()[1]), p.names.CA
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("ok"), 0o600); err != nil {
		t.Fatal(err)
	}
	const python = "/usr/bin/python3" // that of the distribution, which has its packages
	script := func(name string) string { return filepath.Join("testdata", name) }
	tool := []string{"--servers=" + net.JoinHostPort("127.0.0.1", plain), "--binary", "--username=user", "--password=secret"}
	for _, c := range []struct {
		name    string
		there   []string // succeeds if the client is installed
		command []string
	}{
		{"pymemcache", []string{python, "-c", "import pymemcache"}, []string{python, script("login.py"), "pymemcache", plain, secure, ca}},
		{"pylibmc", []string{python, "-c", "import pylibmc"}, []string{python, script("login.py"), "pylibmc", plain, secure, ca}},
		{"bmemcached", []string{python, "-c", "import bmemcached"}, []string{python, script("login.py"), "bmemcached", plain, secure, ca}},
		{"dalli", []string{"ruby", "-e", `require "dalli"`}, []string{"ruby", script("login.rb"), plain, secure, ca}},
		{"memjs", []string{"node", "-e", `require("memjs")`}, []string{"node", script("login.js"), plain}},
		{"php-memcached", []string{"php", "-r", "new Memcached;"}, []string{"php", script("login.php"), plain}},
		{"libmemcached", []string{"memccp", "--version"}, append([]string{"sh", "-c", `memccp "$@" ` + file + ` && memccat "$@" file`, "sh"}, tool...)},
	} {
		t.Run(c.name, func(t *testing.T) {
			if err := exec.Command(c.there[0], c.there[1:]...).Run(); err != nil {
				t.Skipf("%s is not installed", c.name)
			}
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			out, err := exec.CommandContext(ctx, c.command[0], c.command[1:]...).CombinedOutput()
			if err != nil || strings.TrimSpace(string(out)) != "ok" {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}
