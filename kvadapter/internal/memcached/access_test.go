package memcached_test

import (
	"crypto/tls"
	"errors"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/kvadapter"
	"github.com/attunekv/attune/kvadapter/internal/kvtest"
	"github.com/attunekv/attune/kvadapter/storetest"
	"github.com/attunekv/attune/lab/testbed"
	"github.com/attunekv/attune/test/attunetest"
)

// guarded is a memcached that requires TLS and SASL, and what its clients need.
type guarded struct {
	addr, ca, password string // files, but for addr
}

func startGuarded(t *testing.T) guarded {
	t.Helper()
	path, err := testbed.FindMemcached()
	if err != nil {
		t.Skip(err)
	}
	setPassword, err := exec.LookPath("saslpasswd2")
	if err != nil {
		t.Skip("install sasl2-bin: ", err)
	}
	if out, _ := exec.Command(path, "-h").CombinedOutput(); !strings.Contains(string(out), "--enable-ssl") || !strings.Contains(string(out), "--enable-sasl") {
		t.Skip("this memcached is built without TLS or SASL")
	}
	dir := t.TempDir()
	write := func(name string, text []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	ca, err := tlsfiles.NewCA("test", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	caPEM, _, _ := ca.PEM()
	cert, key, err := ca.Issue("memcached", []string{"127.0.0.1"}, time.Time{}, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	g := guarded{addr: attunetest.FreeAddr(t), ca: write("ca.crt", caPEM), password: write("password", []byte("pass word\n"))}
	db := filepath.Join(dir, "sasldb")
	write("memcached.conf", []byte("mech_list: plain\nsasldb_path: "+db+"\n"))
	host, _ := os.Hostname()
	add := exec.Command(setPassword, "-p", "-c", "-f", db, "-a", "memcached", "-u", host, "alice")
	add.Stdin = strings.NewReader("pass word")
	if out, err := add.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	_, port, _ := net.SplitHostPort(g.addr)
	args := []string{"-l", "127.0.0.1", "-p", port, "-U", "0", "-m", "512", "-S", "-Z", "-o", "ssl_chain_cert=" + write("crt", cert) + ",ssl_key=" + write("key", key)}
	if os.Getuid() == 0 {
		args = append(args, "-u", "root")
	}
	cmd := exec.Command(path, args...)
	cmd.Env = append(os.Environ(), "SASL_CONF_PATH="+dir)
	exited, err := testbed.Launch(cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cmd.Process.Kill(); <-exited })
	attunetest.Eventually(t, "memcached serves", func() bool {
		conn, err := tls.Dial("tcp", g.addr, &tls.Config{InsecureSkipVerify: true})
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
	return g
}

func (g guarded) url(scheme, user, options string) string {
	return scheme + "://" + user + "@" + g.addr + "?password_file=" + url.QueryEscape(g.password) + options
}

func TestMemcachedWithTLSAndSASLHoldsToBackend(t *testing.T) {
	g := startGuarded(t)
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		b, err := kvadapter.Open(g.url("memcacheds", "alice", "&timeout=2m&ca="+url.QueryEscape(g.ca)))
		if err != nil {
			t.Fatal(err)
		}
		return struct { // it lists no keys, which the suite would demand
			kvadapter.Backend
			kvadapter.Batcher
		}{b, b.(kvadapter.Batcher)}
	}, storetest.Options{MaxValue: 900 << 10})
}

// TestMemcachedRefuses checks that errors explain why access to a server failed.
func TestMemcachedRefuses(t *testing.T) {
	g := startGuarded(t)
	_, plain := startMemcached(t)
	other, err := tlsfiles.NewCA("other", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	otherPEM, _, _ := other.PEM()
	stranger := filepath.Join(t.TempDir(), "ca")
	if err := os.WriteFile(stranger, otherPEM, 0o600); err != nil {
		t.Fatal(err)
	}
	ca := "&timeout=2m&ca=" + url.QueryEscape(g.ca)
	for _, c := range []struct{ spec, want string }{
		{g.url("memcacheds", "bob", ca), "rejects user bob"},
		{g.url("memcacheds", "alice", "&timeout=2m&ca="+url.QueryEscape(stranger)), "unknown authority"},
		{"memcacheds://" + plain + "?" + ca[1:], "does not speak TLS"},
		{"memcached://alice@" + plain + "?timeout=2m&password_file=" + url.QueryEscape(g.password), "it has no SASL"},
	} {
		b, err := kvadapter.Open(c.spec)
		if err != nil {
			t.Errorf("%s: %v", c.spec, err)
			continue
		}
		err = b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v"))
		if !errors.Is(err, kvadapter.ErrUnavailable) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %s", c.spec, err, c.want)
		}
		b.Close()
	}
	for spec, want := range map[string]string{
		"memcacheds://alice:secret@" + g.addr: "password_file=FILE",
		"memcacheds://al%zz:secret@" + g.addr: "write it to a file",
		"memcacheds://alice@" + g.addr:        "want both a user",
		"memcached://" + g.addr + "?ca=x":     "is for TLS",
		"memcacheds://" + g.addr + "?ca=/no":  "/no",
	} {
		if b, err := kvadapter.Open(spec); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, %v, want %s", spec, b, err, want)
		}
	}
}
