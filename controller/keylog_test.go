package controller

import (
	"fmt"
	"io"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/protocol"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/attunetest"
)

// varying matches the fields of a line of watch that differ between servers and runs.
var varying = regexp.MustCompile(`ts=\d+\.\d+ gid=\d+ | clsid=\d+| cfd=\d+| la=\d+`)

// watched returns the next line of watch without them.
func (c *client) watched() string {
	c.t.Helper()
	line, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatal(line, err)
	}
	return varying.ReplaceAllString(strings.TrimSuffix(line, "\n"), "")
}

// skipTo reads up to a line.
func (c *client) skipTo(last string) (lines []string) {
	c.t.Helper()
	for line := c.line(); line != last; line = c.line() {
		lines = append(lines, line)
	}
	return lines
}

// keylogOf returns what watch and stats detail show of some commands at a server.
func keylogOf(t *testing.T, addr string) (lines []string) {
	c, watcher := dialAddr(t, addr), dialAddr(t, addr)
	c.ask("stats detail on\r\n", "OK\r\n")
	watcher.ask("watch fetchers bogus\r\n", "ERROR\r\n")
	watcher.ask("watch mutations\r\n", "OK\r\n")
	c.send("set a:1 0 0 3\r\nabc\r\nset a:%/~=+&x 5 0 1\r\n1\r\nadd a:1 0 0 1\r\nx\r\nreplace b:1 0 0 1\r\nx\r\nappend a:1 0 0 2\r\nxy\r\n" +
		"cas a:1 0 0 1 999999\r\nx\r\ncas c:1 0 0 1 1\r\nx\r\ndelete d:1\r\nset n 0 0 1\r\n1\r\nversion\r\n")
	for range 8 {
		lines = append(lines, watcher.watched())
	}
	for !strings.HasPrefix(c.line(), "VERSION") {
	}
	watcher = dialAddr(t, addr)
	watcher.ask("watch\r\n", "OK\r\n")
	c.send("get a:1 e:1 :x\r\ngat 0 a:1\r\ntouch a:1 0\r\nincr n 1\r\nincr f:1 1\r\nstats detail off\r\nget a:1\r\n")
	for range 8 {
		lines = append(lines, watcher.watched())
	}
	c.skipTo("OK")
	c.skipTo("END")
	c.send("stats detail dump\r\n")
	lines = append(lines, slices.Sorted(slices.Values(c.skipTo("END")))...)
	c.ask("stats reset\r\nstats detail dump\r\nstats detail\r\n", "RESET\r\nEND\r\nCLIENT_ERROR usage: stats detail on|off|dump\r\n")
	return lines
}

const keylogWanted = `type=item_store key=a%3A1 status=stored cmd=set ttl=0 size=3
type=item_store key=a%3A%25%2F~%3D%2B%26x status=stored cmd=set ttl=0 size=1
type=item_store key=a%3A1 status=not_stored cmd=add ttl=0 size=1
type=item_store key=b%3A1 status=not_stored cmd=replace ttl=0 size=1
type=item_store key=a%3A1 status=stored cmd=append ttl=0 size=5
type=item_store key=a%3A1 status=exists cmd=cas ttl=0 size=1
type=item_store key=c%3A1 status=not_found cmd=cas ttl=0 size=1
type=item_store key=n status=stored cmd=set ttl=0 size=1
type=item_get key=a%3A1 status=found size=5
type=item_get key=e%3A1 status=not_found size=0
type=item_get key=%3Ax status=not_found size=0
type=item_get key=a%3A1 status=found size=5
type=item_get key=a%3A1 status=found size=5
type=item_get key=n status=found size=1
type=item_get key=f%3A1 status=not_found size=0
type=item_get key=a%3A1 status=found size=5
PREFIX  get 1 hit 0 set 0 del 0
PREFIX a get 2 hit 2 set 5 del 0
PREFIX b get 0 hit 0 set 1 del 0
PREFIX c get 0 hit 0 set 1 del 0
PREFIX d get 0 hit 0 set 0 del 1
PREFIX e get 1 hit 0 set 0 del 0`

func TestWatchAndStatsDetailAnswerAsMemcached(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, addr string) {
		if have := strings.Join(keylogOf(t, addr), "\n"); have != keylogWanted {
			t.Errorf("have\n%s\nwant\n%s", have, keylogWanted)
		}
	}
	t.Run("memcached itself", func(t *testing.T) { check(t, attunetest.StartMemcached(t, "-t", "1").Addr) })
	eachDriver(t, func(t *testing.T, cfg Config) { check(t, start(t, cfg).Addrs()[0]) })
}

func TestWatchShowsEvictions(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.MemoryLimit = 8 << 20
	n := start(t, cfg)
	c, watcher := dial(t, n), dial(t, n)
	watcher.ask("watch evictions\r\n", "OK\r\n")
	for i := range 10 {
		c.set(fmt.Sprint("k/", i), make([]byte, 1_000_000))
	}
	if line := watcher.watched(); !regexp.MustCompile(`^type=eviction key=k%2F\d fetch=no ttl=-1 size=1000000$`).MatchString(line) {
		t.Error(line)
	}
}

func TestWatchersAreLimitedAndEnd(t *testing.T) {
	t.Parallel()
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig(t)
		cfg.Hooks.Goroutines = goroutines
		n := start(t, cfg)
		var watchers []*client
		for i := range 20 {
			watchers = append(watchers, dial(t, n))
			watchers[i].ask("watch\r\n", "OK\r\n")
		}
		c := dial(t, n)
		c.ask("watch\r\nmn\r\n", "WATCHER_TOO_MANY log watcher limit reached\r\nMN\r\n")
		for _, w := range watchers {
			w.Close()
		}
		attunetest.Eventually(t, "the watchers are gone", func() bool { return !n.keylog.Active() })
		c.ask("watch\r\n", "OK\r\n")
		if err := n.Close(t.Context()); err != nil {
			t.Errorf("a stop with a watcher: %v", err)
		}
	}
}

func TestUsersWatchOnlyTheirPrefixes(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t)
	cfg.AuthFile, cfg.PrefixDelimiter = authFile(t, "all:x", hashed(t, "shop", "x", " prefix=shop/ prefix=cart/1")), "/"
	n := start(t, cfg)
	all, shop := dial(t, n), dial(t, n)
	all.ask(login("all", "x")+"get secret/1 shop/1 cart/2\r\n", "STORED\r\nEND\r\n")
	shop.ask(login("shop", "x")+"stats detail off\r\n", "STORED\r\nCLIENT_ERROR permission denied\r\n")
	shop.ask("stats detail dump\r\nwatch\r\n", "PREFIX shop get 1 hit 0 set 0 del 0\r\nEND\r\nOK\r\n")
	all.ask("get secret/1 cart/2 cart/1\r\n", "END\r\n")
	if line := shop.watched(); line != "type=item_get key=cart%2F1 status=not_found size=0" {
		t.Error(line)
	}
	if err := os.WriteFile(cfg.AuthFile, []byte("all:x\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	if rest, err := io.ReadAll(shop.r); len(rest) > 0 || err != nil {
		t.Errorf("after the user was deleted: %q, %v", rest, err)
	}
}

func TestWatchCanBeDisabled(t *testing.T) {
	t.Parallel()
	for _, disable := range []func(*Config){func(c *Config) { c.DisableWatch = true }, func(c *Config) { c.DisableDumping = true }} {
		cfg := testConfig(t)
		disable(&cfg)
		dial(t, start(t, cfg)).ask("watch fetchers\r\n", "CLIENT_ERROR watch commands not allowed\r\n")
	}
}

// That is what echo watch | nc does.
func TestWatchOutlastsTheInputOfItsClient(t *testing.T) {
	t.Parallel()
	for _, goroutines := range []bool{false, true} {
		cfg := testConfig(t)
		cfg.Hooks.Goroutines = goroutines
		n := start(t, cfg)
		for _, addr := range []string{n.Addrs()[0], StartProxy(t, attuneproxy.Options{}, n.Addrs()[0])} {
			watcher := dialAddr(t, addr)
			watcher.ask("watch mutations\r\n", "OK\r\n")
			if err := watcher.Conn.(*net.TCPConn).CloseWrite(); err != nil {
				t.Fatal(err)
			}
			if line, err := watcher.r.ReadString('\n'); line != protocol.WatcherInputEnded {
				t.Fatalf("the watcher gets %q: %v", line, err)
			}
			dial(t, n).set("k", []byte("v"))
			if line := watcher.watched(); !strings.HasPrefix(line, "type=item_store key=k ") {
				t.Error(line)
			}
			closed := dialAddr(t, addr)
			closed.ask("watch evictions\r\n", "OK\r\n")
			closed.Close()
			watcher.Close()
			dial(t, n).set("k", []byte("v")) // only output reveals that the first has gone
			attunetest.Eventually(t, "the watchers are gone", func() bool { return !n.keylog.Active() })
		}
	}
}

func TestRefusedWatchEndsWithTheInputOfItsClient(t *testing.T) {
	t.Parallel()
	n := start(t, testConfig(t))
	for range 20 {
		dial(t, n).ask("watch\r\n", "OK\r\n")
	}
	for _, addr := range []string{n.Addrs()[0], StartProxy(t, attuneproxy.Options{}, n.Addrs()[0])} {
		watcher := dialAddr(t, addr)
		watcher.send("get k\r\nwatch\r\n")
		if err := watcher.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		watcher.want("END\r\nWATCHER_TOO_MANY log watcher limit reached\r\n")
		watcher.end()
	}
}
