package main

import (
	"bufio"
	"encoding/base64"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/attunekv/attune/test/attunetest"
)

// A copy that lacks items has exit status 1 in every command that makes or reads it, and replaces no
// backup.
func TestIncompleteSnapshot(t *testing.T) {
	t.Parallel()
	m := attunetest.StartMemcached(t)
	from := startServe(t, "--backend", "memcached://"+m.Addr, "--hot-cache", "0")
	w := dial(t, "tcp", from.addr)
	w.send("set a 0 0 1\r\n1\r\nset b 0 0 1\r\n2\r\n")
	w.expect("STORED\r\nSTORED\r\n")
	file := filepath.Join(t.TempDir(), "a.snap")
	if _, errs, code := run(t, "", "snapshot", "save", file, "--admin", from.admin); code != 0 {
		t.Fatal(errs)
	}
	loseValue(t, m, "a")

	to, plain := startServe(t), attunetest.StartMemcached(t)
	for _, c := range []struct {
		args []string
		code int
		says string
	}{
		{[]string{"snapshot", "save", file, "--admin", from.admin}, 1, "is in " + file + ".incomplete"},
		{[]string{"snapshot", "inspect", file}, 0, "items 2,"},
		{[]string{"snapshot", "inspect", file + ".incomplete"}, 1, "lacks 1 items"},
		{[]string{"snapshot", "inspect", "--list", file + ".incomplete"}, 1, "1 items are missing"},
		{[]string{"snapshot", "restore", file + ".incomplete", "--server", to.addr}, 1, "restored 1 items"},
		{[]string{"export", "memcached://" + plain.Addr + "?timeout=1m", "--admin", from.admin}, 1, "1 items are missing"},
	} {
		if out, errs, code := run(t, "", c.args...); code != c.code || !strings.Contains(out+errs, c.says) {
			t.Errorf("%q: exit %d, want %d and %q:\n%s%s", c.args, code, c.code, c.says, out, errs)
		}
	}
}

// loseValue overwrites the record of a key. Other bytes with the same flags and size pass a probe, so the item is not
// evicted in the background, as it would be after a delete.
func loseValue(t *testing.T, m *attunetest.Memcached, key string) {
	t.Helper()
	behind := memcache.New(m.Addr)
	behind.Timeout = attunetest.Patience
	defer behind.Close()
	record, err := behind.Get(key)
	if err != nil {
		t.Fatal(err)
	}
	clear(record.Value)
	if err := behind.Set(record); err != nil {
		t.Fatal(err)
	}
}

// storeMany stores n values of 10 kB.
func storeMany(t *testing.T, addr string, n int) {
	t.Helper()
	w := dial(t, "tcp", addr)
	for i := range n {
		w.send(fmt.Sprintf("set k%d 0 0 10000\r\n%010000d\r\n", i, i))
		w.expect("STORED\r\n")
	}
}

func TestIncompleteImport(t *testing.T) {
	t.Parallel()
	old := attunetest.StartMemcached(t)
	storeMany(t, old.Addr, 1200)
	// A client of the binary protocol may have written such a key.
	blanks := base64.StdEncoding.EncodeToString([]byte("with blanks"))
	w := dial(t, "tcp", old.Addr)
	w.send("ms " + blanks + " 1 b\r\nv\r\n")
	w.expect("HD\r\n")
	for _, c := range []struct {
		setting []string
		code    int
		says    string
	}{
		{nil, 0, "listed 1201 items: 1201 are in the cluster"},
		{[]string{"--max-item-size", "4KiB"}, 1, "not copied 1200"},
		{[]string{"--memory-limit", "8MiB"}, 1, "the cluster evicted"},
	} {
		p := startServe(t, append(c.setting, "--warm-from", "memcached://"+old.Addr+"?timeout=1m")...)
		if out, errs, code := run(t, "", "import", "--server", p.addr, "--force"); code != c.code || !strings.Contains(out+errs, c.says) {
			t.Errorf("%q: exit %d, want %d and %q:\n%s%s", c.setting, code, c.code, c.says, out, errs)
		}
	}
}

func TestExportToAServerThatEvicts(t *testing.T) {
	t.Parallel()
	p, small := startServe(t), attunetest.StartMemcached(t, "-m", "2")
	storeMany(t, p.addr, 500)
	out, errs, code := run(t, "", "export", "memcached://"+small.Addr+"?timeout=1m", "--admin", p.admin)
	if code != 1 || !strings.Contains(errs, "the plain servers evicted") {
		t.Errorf("exit %d:\n%s%s", code, out, errs)
	}
}

// A wrong address is reported before anything is sent, not after the retries of a batch.
func TestRestoreToAWrongAddress(t *testing.T) {
	t.Parallel()
	p := startServe(t)
	storeMany(t, p.addr, 1)
	file := filepath.Join(t.TempDir(), "a.snap")
	if _, errs, code := run(t, "", "snapshot", "save", file, "--admin", p.admin); code != 0 {
		t.Fatal(errs)
	}
	for addr, says := range map[string]string{attunetest.FreeAddr(t): "no controller reachable", p.admin: "HTTP"} {
		_, errs, code := run(t, "", "snapshot", "restore", file, "--server", addr)
		if code != 2 || !strings.Contains(errs, "nothing was restored") || !strings.Contains(errs, says) {
			t.Errorf("%s: exit %d, %s", addr, code, errs)
		}
	}
}

// ready --filled fails while a backend cannot be counted or written, and says why.
func TestReadyFilledNeedsAWorkingBackfill(t *testing.T) {
	t.Parallel()
	server := attunetest.StartValkey(t)
	do := func(command string) {
		t.Helper()
		if reply, err := server.Do(command); err != nil || reply != "+OK" {
			t.Fatal(command, reply, err)
		}
	}
	do("ACL SETUSER cache on >secret ~* +@all -info")
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := three(t, "--consistency", "eventual", "--backend", "valkey://cache@"+server.Addr+"?timeout=1m&password_file="+password)[0]
	awaitReady := func(want int, says string) {
		t.Helper()
		attunetest.Eventually(t, "ready --filled says "+says, func() bool {
			out, errs, code := run(t, "", "ready", "--filled", "--timeout", "1m", "--admin", p.admin)
			return code == want && strings.Contains(out+errs, says)
		})
	}
	awaitReady(1, "NOPERM")
	attunetest.Eventually(t, "attune show has the cause", func() bool {
		out, _, _ := run(t, "", "show", "-s", p.addr)
		return strings.Contains(out, "the backend of n1 cannot be backfilled") && strings.Contains(out, "NOPERM")
	})
	if !strings.Contains(p.get(t, "/metrics"), "\nattune_store_fill_blocked 1\n") {
		t.Error("the metric of the alert is not 1")
	}
	attunetest.Eventually(t, "it is logged", func() bool { return strings.Contains(p.logged(), "the backfill is blocked") })
	do("ACL SETUSER cache +info")
	awaitReady(0, "")
	do("REPLICAOF " + strings.Replace(attunetest.FreeAddr(t), ":", " ", 1))
	awaitReady(1, "read-only replica")
}

// A URL that is refused is not repeated with its password.
func TestRefusedURLsHideTheirPassword(t *testing.T) {
	t.Parallel()
	for _, url := range []string{"memcached://ann:s3cr3t@127.0.0.1:1", "ann:s3cr3t@127.0.0.1:1", "redis://:a/b,s3cr3t@127.0.0.1:1", "redis://127.0.0.1:1?password=s3cr3t"} {
		for _, args := range [][]string{
			{"serve", "--listen", "127.0.0.1:0", "--admin", "", "--backend", url},
			{"serve", "--listen", "127.0.0.1:0", "--admin", "", "--warm-from", url},
			{"export", url, "--admin", "127.0.0.1:1"},
		} {
			if out, errs, code := run(t, "", args...); code == 0 || strings.Contains(out+errs, "s3cr3t") {
				t.Errorf("%q: exit %d, %s%s", args, code, out, errs)
			}
		}
	}
}

// ready --filled is the startup probe of pods, which must start over a proxy that has no statistics.
func TestReadyFilledOverAProxy(t *testing.T) {
	t.Parallel()
	proxy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer proxy.Close()
	go func() {
		for c, err := proxy.Accept(); err == nil; c, err = proxy.Accept() {
			go func() {
				defer c.Close() // at any command but a read, as twemproxy does at stats
				for lines := bufio.NewScanner(c); lines.Scan() && strings.HasPrefix(lines.Text(), "get"); {
					fmt.Fprint(c, "END\r\n")
				}
			}()
		}
	}()
	p := three(t, "--consistency", "eventual", "--backend", "memcached://"+proxy.Addr().String()+"?timeout=1m")[0]
	attunetest.Eventually(t, "ready --filled succeeds", func() bool {
		_, errs, code := run(t, "", "ready", "--filled", "--timeout", "1m", "--admin", p.admin)
		return code == 0 && errs == ""
	})
}
