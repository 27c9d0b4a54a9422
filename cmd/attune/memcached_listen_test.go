//go:build unix

package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// startMemcached runs attune memcached until the end of the test, and returns when it serves.
func startMemcached(t *testing.T, args ...string) {
	t.Helper()
	ports := filepath.Join(t.TempDir(), "ports")
	cmd := exec.Command(attune, append([]string{"memcached"}, args...)...)
	cmd.Env = append(os.Environ(), "MEMCACHED_PORT_FILENAME="+ports)
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Process.Kill() // it may have exited
		_ = cmd.Wait()
	})
	attunetest.Eventually(t, "it serves", func() bool { _, err := os.Stat(ports); return err == nil })
}

func TestMemcachedListensOnBothIPVersions(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "[::1]:0")
	if err != nil {
		t.Skip("needs IPv6:", err)
	}
	l.Close()
	for _, hosts := range []string{"0.0.0.0,::", "::1,0.0.0.0", "127.0.0.1,::"} {
		_, port, _ := net.SplitHostPort(attunetest.FreeAddr(t))
		startMemcached(t, "-p "+port, "-l "+hosts, "-P", "/no/such/directory/pid", "memcached")
		for _, host := range []string{"127.0.0.1", "::1"} {
			c := dial(t, "tcp", net.JoinHostPort(host, port))
			c.send("mn\r\n")
			c.expect("MN\r\n")
		}
	}
}

func TestAccessMaskIsForTheSocketOnly(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	socket, data := filepath.Join(dir, "s"), filepath.Join(dir, "data")
	startMemcached(t, "-s", socket, "-a", "660", "--data-dir", data, "--peer", "127.0.0.1:0", "--gossip", "127.0.0.1:0")
	if st, err := os.Stat(socket); err != nil || st.Mode().Perm() != 0o660 {
		t.Errorf("the socket: %v, %v", st, err)
	}
	if st, err := os.Stat(data); err != nil || st.Mode().Perm()&0o700 != 0o700 {
		t.Errorf("data-dir: %v, %v", st, err)
	}
}

func TestMemcachedPrintsItsVersionFirst(t *testing.T) {
	t.Parallel()
	for _, flag := range []string{"-V", "--version", "-h"} {
		if out, errs, code := run(t, "", "memcached", flag); code != 0 || !strings.HasPrefix(out, "memcached 1.6.") {
			t.Errorf("%s: %d, %s%s", flag, code, out, errs)
		}
	}
}
