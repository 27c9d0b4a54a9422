//go:build unix

package main

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// daemonOf runs attune memcached -d, and returns the function that stops the daemon as memcached's warm
// restart does.
func daemonOf(t *testing.T, addr string, args ...string) (stop func()) {
	t.Helper()
	host, port, _ := net.SplitHostPort(addr)
	pidFile := filepath.Join(t.TempDir(), "pid")
	if out, errs, code := run(t, "", append([]string{"memcached", "-d", "-l", host, "-p", port, "-P", pidFile}, args...)...); code != 0 {
		t.Fatal(out, errs)
	}
	raw, _ := os.ReadFile(pidFile)
	pid, err := strconv.Atoi(strings.TrimSpace(string(raw)))
	if err != nil {
		t.Fatal(err)
	}
	runs := func() bool { _, err := os.Stat(pidFile); return err == nil }
	t.Cleanup(func() {
		if runs() {
			_ = syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	return func() {
		t.Helper()
		if err := syscall.Kill(pid, syscall.SIGUSR1); err != nil {
			t.Fatal(err)
		}
		attunetest.Eventually(t, "the daemon stops", func() bool { return !runs() })
	}
}

func TestMemcachedDaemonKeepsItsItems(t *testing.T) {
	t.Parallel()
	for name, option := range map[string]string{"memory-file": "--memory-file=%s", "ext_path": "--extended=modern,ext_path=%s:1G,ext_wbuf_size=16"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := attunetest.FreeAddr(t)
			args := []string{fmt.Sprintf(option, filepath.Join(t.TempDir(), "file")), "--op-timeout", opTimeout}
			for _, command := range [][]string{{"set", "k", "kept", "-s", addr}, {"get", "k", "-s", addr}} {
				stop := daemonOf(t, addr, args...)
				out, errs, code := run(t, "", command...)
				if code != 0 || (command[0] == "get" && !strings.Contains(out, "kept")) {
					t.Errorf("%s: %s%s", command, out, errs)
				}
				stop()
			}
		})
	}
}

func TestMemcachedDaemonReportsAFailedStart(t *testing.T) {
	t.Parallel()
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	if _, errs, code := run(t, "", "memcached", "-d", "-l", taken.Addr().String()); code == 0 || !strings.Contains(errs, "address already in use") {
		t.Errorf("status %d: %s", code, errs)
	}
}
