package main

import (
	"os"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

func TestMisspelledFlag(t *testing.T) {
	for line, want := range map[string]string{
		"--memroy-limit 1GiB": "unknown flag: --memroy-limit; did you mean --memory-limit? See serve --help",
		"--verbosity=1":       "unknown flag: --verbosity; see serve --help",
		"--listen":            "flag needs an argument: --listen; see serve --help",
	} {
		cmd := newServeCommand()
		err := cmd.ParseFlags(strings.Fields(line))
		if err == nil {
			t.Errorf("%s is accepted", line)
		} else if have := suggestFlag(cmd, err).Error(); have != want {
			t.Errorf("%s: %s, want %s", line, have, want)
		}
	}
}

func TestMistakenKeyspacesStopOnlyANewCluster(t *testing.T) {
	t.Parallel()
	const table = "lock:* level=linearizable"
	if _, errs, code := run(t, "", "serve", "--keyspaces", table, "--join", attunetest.FreeAddr(t), "--expect", "2"); code != 2 || !strings.Contains(errs, "--keyspaces: keyspace lock:*: a prefix has no wildcards") {
		t.Errorf("a new cluster: %d, %s", code, errs)
	}
	// The quotes make a cluster take a prefix that earlier releases took without.
	gossip := attunetest.FreeAddr(t)
	args := []string{"--peer", attunetest.FreeAddr(t), "--gossip", gossip, "--data-dir", t.TempDir(), "--keyspaces"}
	p := startServe(t, append(args, `"a:,b:" ttl=1h`)...)
	p.signal(t, os.Interrupt)
	p.wait(t)
	p = startServe(t, append(args, "a:,b: ttl=1h")...)
	if !strings.Contains(p.logged(), "a keyspace has one prefix") {
		t.Errorf("no warning after a restart:\n%s", p.logged())
	}
	if _, errs, code := run(t, "", "serve", "--check", "--join", gossip, "--expect", "1", "--keyspaces", "a:,b: ttl=1h"); code != 0 || !strings.Contains(errs, "warning") {
		t.Errorf("a controller that joins: %d, %s", code, errs)
	}
}

func TestKeyspaceSetRefusesMistakes(t *testing.T) {
	t.Parallel()
	p := startServe(t, "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--auth-file", file(t, "ann:a\nanonymous\n"), "--keyspaces", `"a,b" ttl=1h`)
	for _, c := range []struct{ line, refusal string }{
		{"lock:* ttl=1m", "no wildcards"},
		{"a,b read-only=ann,bob", `no user "bob"`},
		{"a,b read-only=ann ttl=3600", ""},
	} {
		_, errs, code := run(t, "", append([]string{"keyspace", "set", "--admin", p.admin}, strings.Fields(c.line)...)...)
		if (code == 0) != (c.refusal == "") || !strings.Contains(errs, c.refusal) {
			t.Errorf("%s: %d, %s; want %q", c.line, code, errs, c.refusal)
		}
	}
}

func TestCheckRefusesWarmFromItself(t *testing.T) {
	t.Parallel()
	if _, errs, code := run(t, "", "serve", "--check", "--warm-from", "memcached://localhost:8000"); code != 2 || !strings.Contains(errs, "would ask itself") {
		t.Errorf("--check: exit %d: %s", code, errs)
	}
}
