package main

import (
	"bytes"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// TestCalledMemcached runs the binary under the name memcached, as scripts may do.
func TestCalledMemcached(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	name := filepath.Join(dir, "memcached")
	if err := os.Symlink(attune, name); err != nil {
		t.Skip(err)
	}
	addr := attunetest.FreeAddr(t)
	host, port, _ := net.SplitHostPort(addr)
	cmd := exec.Command(name, "-l", host, "-p", port, "-m", "100", "-c", "200", "-I", "2m", "-k", "-P", filepath.Join(dir, "pid"))
	var said bytes.Buffer
	cmd.Stderr = &said
	ports := filepath.Join(dir, "ports")
	cmd.Env = append(os.Environ(), "MEMCACHED_PORT_FILENAME="+ports)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(os.Interrupt)
		if err := cmd.Wait(); err != nil || !strings.Contains(said.String(), "ignored -k") {
			t.Errorf("%v\n%s", err, &said)
		}
		if _, err := os.Stat(filepath.Join(dir, "pid")); err == nil {
			t.Error("the file with its pid is left")
		}
	}()
	attunetest.Eventually(t, "it listens", func() bool {
		c, err := net.Dial("tcp", addr)
		if err == nil {
			c.Close()
		}
		return err == nil
	})
	attunetest.Eventually(t, "it writes its port", func() bool { _, err := os.Stat(ports); return err == nil })
	if got, err := os.ReadFile(ports); string(got) != "TCP INET: "+port+"\n" {
		t.Errorf("ports %q, %v", got, err)
	}
	if pid, err := os.ReadFile(filepath.Join(dir, "pid")); string(pid) != fmt.Sprintln(cmd.Process.Pid) {
		t.Errorf("pid %q, %v; want %d", pid, err, cmd.Process.Pid)
	}
	out, errs, code := run(t, "", "cli", "-s", addr, "stats", "settings")
	for _, want := range []string{"maxbytes 104857600", "maxconns 200", "item_size_max 2097152"} {
		if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
			t.Errorf("no %s in %s%s (%d)", want, out, errs, code)
		}
	}
}

func TestFormerCommandLines(t *testing.T) {
	for line, want := range map[string]string{
		"-cons linearizability -kvh 10.0.0.9 -kvp 11211 -p 8001": "serve --listen 0.0.0.0:8001 --consistency linearizability --backend memcached://10.0.0.9:11211",
		"-cli -i 10.0.0.1 -p 8001":                               "cli --server 10.0.0.1:8001",
		"-cons eventual":                                         "serve --listen 0.0.0.0:8000 --consistency eventual",
		"serve --name n2":                                        "serve --name n2", "-p": "-p", "-h": "-h", "-h serve": "-h serve", "": "", "--config f show": "--config f show",
		"--kvhost=h --kvtype memcache": "serve --listen 0.0.0.0:8000 --backend memcached://h:11211",
	} {
		if got, err := legacyArgs(strings.Fields(line)); err != nil || !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("%s: %q, want %s", line, got, want)
		}
	}
}

func TestFormerCommandLinesGetAdvice(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"-pr 6 -kvh localhost -kvp 11201 --kvtype memcache -cons linearizability -p 8001": "serve --listen 0.0.0.0:8001 --consistency linearizability --backend memcached://localhost:11201",

		"-c " + shippedConfig + " -h 127.0.0.1 -p 8001 -kvh localhost -kvp 11202 -kv memcache -cons eventual": "serve --config " + shippedConfig +
			" --listen 127.0.0.1:8001 --consistency eventual --backend memcached://localhost:11202 --name n2 --admin 127.0.0.1:9091" +
			" --peer 127.0.0.1:7401 --gossip 127.0.0.1:7947 --expect 3 --join 127.0.0.1:7946,127.0.0.1:7947,127.0.0.1:7948",

		"-l -c " + shippedConfig: "serve --config " + shippedConfig,
		"-p 8001":                "serve --listen 0.0.0.0:8001",
	} {
		if _, errs, code := run(t, "", strings.Fields(line)...); code != 2 || !strings.Contains(errs, "\n  attune "+want+"\n") {
			t.Errorf("%s: exit %d: %s", line, code, errs)
		}
		if _, errs, code := run(t, "", strings.Fields(want+" --check")...); code != 0 {
			t.Errorf("%s: %s", want, errs)
		}
	}
}
