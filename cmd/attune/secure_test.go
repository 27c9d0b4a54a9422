package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/attunekv/attune/test/attunetest"
)

// certificates has attune certs create the files for three controllers. Tests that start them
// with the same flags make them share a certificate.
func certificates(t *testing.T) (dir string) {
	t.Helper()
	dir = filepath.Join(t.TempDir(), "certs")
	for _, args := range [][]string{{"n=n1,n2,n3", "--client", "alice"}, {"n"}} { // the second run renews it
		out, errs, code := run(t, "", append([]string{"certs", "--dir", dir}, args...)...)
		if code != 0 || errs != "" {
			t.Fatal(out, errs)
		}
	}
	files, err := os.ReadDir(dir)
	if err != nil || len(files) != 7 {
		t.Fatalf("%d files, %v", len(files), err)
	}
	for _, f := range files {
		if info, err := f.Info(); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s: %v, %v", f.Name(), info.Mode(), err)
		}
	}
	return dir
}

// TestCommandsWithEverythingEncrypted runs every command that uses admin addresses with TLS, a
// client certificate and tokens.
func TestCommandsWithEverythingEncrypted(t *testing.T) {
	t.Parallel()
	dir := certificates(t)
	file := func(name string) string { return filepath.Join(dir, name) }
	for name, token := range map[string]string{"token": "changes", "read-token": "reads"} {
		if err := os.WriteFile(file(name), []byte(token), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cluster := three(t, "--consistency", "linearizable", "--enable-faults",
		"--tls-cert", file("n.crt"), "--tls-key", file("n.key"), "--tls-ca", file("ca.crt"),
		"--peer-tls", "require", "--gossip-key-file", file("gossip.key"), "--admin-tls", "mutual",
		"--admin-token-file", file("token"), "--admin-read-token-file", file("read-token"))
	at, server := []string{"--admin", cluster[0].admin}, []string{"--server", cluster[0].addr}
	access := []string{"--tls-ca", file("ca.crt"), "--tls-cert", file("alice.crt"), "--tls-key", file("alice.key"), "--admin-token-file", file("token")}
	attunetest.Eventually(t, "gossip has told n1 that n3 is in its cluster", func() bool {
		out, _, _ := run(t, "", slices.Concat([]string{"explain", "other"}, server, access)...)
		return strings.Contains(out, "n3")
	})
	for _, c := range []struct {
		args []string
		want string
	}{
		{append([]string{"ready"}, at...), "ready"},
		{append([]string{"show"}, at...), "ready"},
		{append([]string{"set", "k", "v"}, at...), "STORED"},
		{append([]string{"explain", "k"}, server...), "n3"},
		{append([]string{"trace", "get", "k"}, server...), "answered"},
		{append([]string{"join"}, at...), "its own certificate"},
		{append([]string{"leader", "transfer", "--to", "n2"}, at...), "n2"},
		{append([]string{"fault", "delay", "n2", "1ms", "--for", "1s"}, at...), "n2"},
		{append([]string{"snapshot", "save", filepath.Join(dir, "snap")}, server...), ""},
		{append([]string{"leave", "n3"}, at...), "n3 has left"},
	} {
		out, errs, code := run(t, "", append(c.args, access...)...)
		if code != 0 || !strings.Contains(out+errs, c.want) {
			t.Errorf("%q: exit status %d, want %q\n%s%s", c.args, code, c.want, out, errs)
		}
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{nil, "requires TLS: give --tls-ca"},
		{access[:2], "certificate required"},
		{append([]string{"--admin-token-file", file("read-token")}, access[:6]...), "needs the admin token"},
	} {
		if _, errs, code := run(t, "", append(append([]string{"snapshot", "save", filepath.Join(dir, "none")}, at...), c.args...)...); code == 0 || !strings.Contains(errs, c.want) {
			t.Errorf("%q: exit status %d, want %q\n%s", c.args, code, c.want, errs)
		}
	}
	if out, errs, code := run(t, "", "cli", "-s", cluster[0].addr, "flush_all"); code != 0 {
		t.Error(out, errs)
	}
	for _, line := range []string{`"what":"POST /leader/transfer","form":"to=n2","who":"certificate of alice"`, `"msg":"flush_all","node":"n1","client":"127.0.0.1:`, `"what":"GET /snapshot","form":"","who":"certificate of alice"`} {
		attunetest.Eventually(t, "the log, which arrives through a pipe, has "+line, func() bool { return strings.Contains(cluster[0].logged(), line) })
	}
}
