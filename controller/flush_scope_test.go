package controller

import (
	"context"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/test/attunetest"
)

// withScopedPort gives cfg a second address, whose flush_all covers a: and b:.
func withScopedPort(cfg Config) Config {
	cfg.Listen = []string{cfg.Listen[0], "127.0.0.1:0?flush-prefix=a:&flush-prefix=b:"}
	return cfg
}

// wantFlushed stores some keys, and checks which of them a command of another client removes.
func (c *client) wantFlushed(by *client, command, reply, want string) {
	c.t.Helper()
	keys := []string{"a:1", "a:s:1", "b:1", "c:1"}
	for _, key := range keys {
		c.set(key, []byte("v"))
	}
	by.ask(command, reply)
	gone := slices.DeleteFunc(keys, func(key string) bool { return c.get(key) != nil })
	if got := strings.Join(gone, " "); got != want {
		c.t.Errorf("%q removes %q, want %q", command, got, want)
	}
}

func TestFlushAllOfAPort(t *testing.T) {
	t.Parallel()
	const flush, noop, quietFlush, scope = 0x08, 0x0a, 0x18, "a:1 a:s:1 b:1"
	eachDriver(t, func(t *testing.T, cfg Config) {
		n := start(t, withScopedPort(cfg))
		c, text, binary := dial(t, n), dialAddr(t, n.Addrs()[1]), dialAddr(t, n.Addrs()[1])
		c.wantFlushed(text, "flush_all\r\n", "OK\r\n", scope)
		if got := c.stats("")["cmd_flush"]; got != "1" {
			t.Errorf("one flush_all counts as %s", got)
		}
		c.wantFlushed(text, "flush_all 0 noreply\r\nmn\r\n", "MN\r\n", scope)
		c.wantFlushed(text, "ms a:1 1\r\nv\r\nflush_all\r\nflush_all\r\nms b:1 1\r\nv\r\n", "HD\r\nOK\r\nOK\r\nHD\r\n", "a:1 a:s:1")
		c.wantFlushed(text, "flush_all 5\r\n", "CLIENT_ERROR flush_all takes no delay where flush-prefix is set\r\n", "")
		c.wantFlushed(text, "flush_all 5 noreply\r\nmn\r\n", "MN\r\n", "")
		c.wantFlushed(text, "flush_prefix c:\r\n", "OK\r\n", "c:1")
		c.wantFlushed(binary, packet(flush, "", ""), answer(flush, 0, ""), scope)
		c.wantFlushed(binary, packet(quietFlush, "", "")+packet(noop, "", ""), answer(noop, 0, ""), scope)
		delayed := []byte(packet(quietFlush, "", "\x00\x00\x00\x05"))
		delayed[4] = 4 // the length of the extras
		c.wantFlushed(binary, string(delayed), answer(quietFlush, 4, "Invalid arguments"), "")
		c.wantFlushed(c, "flush_all\r\n", "OK\r\n", scope+" c:1")
	})
}

func TestFlushAllOfUsersAtPortsWithKeyspaces(t *testing.T) {
	t.Parallel()
	const ok, denied = "OK\r\n", "CLIENT_ERROR permission denied\r\n"
	cfg := withScopedPort(clusterConfig(t, consistency.Eventual))
	cfg.Keyspaces = tableOf(t, "a:s: flush-all=exempt read-only=guest, c: read-only=guest")
	cfg.AuthFile = authFile(t, "all:p", "guest:p", "wide:p flush-prefix=b flush-prefix=c:", "apart:p flush-prefix=c:",
		"exempt:p flush-prefix=a:s:", "bound:p prefix=a:", "shop:p prefix=a: flush-prefix=a:", "reader:p read-only flush-prefix=a:")
	n := start(t, cfg)
	as := func(user string, port int) *client {
		c := dialAddr(t, n.Addrs()[port])
		c.ask(login(user, "p"), "STORED\r\n")
		return c
	}
	c := as("all", 0)
	for _, step := range []struct {
		user        string
		port        int
		reply, gone string
	}{
		{"all", 0, ok, "a:1 b:1 c:1"}, {"all", 1, ok, "a:1 b:1"},
		{"guest", 0, denied, ""}, {"guest", 1, ok, "a:1 b:1"},
		{"wide", 0, ok, "b:1 c:1"}, {"wide", 1, ok, "b:1"},
		{"apart", 1, denied, ""}, {"exempt", 0, ok, ""},
		{"bound", 1, denied, ""}, {"shop", 0, ok, "a:1"}, {"reader", 0, denied, ""},
	} {
		t.Log(step.user, "at port", step.port)
		c.wantFlushed(as(step.user, step.port), "flush_all\r\nflush_all\r\n", step.reply+step.reply, step.gone)
	}
	c.wantFlushed(c, "flush_prefix a:s:\r\n", ok, "a:s:1")
}

func TestFlushAllThatSparesKeysLeavesTheOldFleetAlone(t *testing.T) {
	t.Parallel()
	m := attunetest.StartMemcached(t)
	behind(t, m).set("s:1", []byte("v"))
	exempting := clusterConfig(t, consistency.Eventual)
	exempting.Keyspaces = tableOf(t, "s: flush-all=exempt")
	for port, cfg := range []Config{exempting, testConfig(t)} {
		cfg.WarmFrom = "memcached://" + m.Addr + "?timeout=1m"
		c := dialAddr(t, start(t, withScopedPort(cfg)).Addrs()[port])
		c.answers("flush_all", "not executed: the servers of warm-from cannot")
		c.ask("mg s:1 v\r\n", "VA 1\r\nv\r\n")
	}
}

func TestFlushAllOfPylibmcAtAPort(t *testing.T) {
	t.Parallel()
	const python, script = "/usr/bin/python3", `
import pylibmc, sys
for binary in False, True:
    c = pylibmc.Client([sys.argv[1]], binary=binary)
    items = {"a:1": 1, "b:1": 2, "c:1": 3}
    print(c.set_multi(items), c.flush_all(), c.get_multi(list(items)))
`
	if exec.Command(python, "-c", "import pylibmc").Run() != nil {
		t.Skip("pylibmc is not installed")
	}
	n := start(t, withScopedPort(testConfig(t)))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	out, err := exec.CommandContext(ctx, python, "-c", script, n.Addrs()[1]).CombinedOutput()
	if err != nil || string(out) != strings.Repeat("[] True {'c:1': 3}\n", 2) {
		t.Errorf("%v\n%s", err, out)
	}
}
