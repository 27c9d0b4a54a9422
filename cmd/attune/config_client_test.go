package main

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/attunekv/attune/cmd/attune/internal/connect"
	"github.com/attunekv/attune/cmd/attune/internal/view"
	"github.com/attunekv/attune/test/attunetest"
)

// securedConfig starts a controller that requires TLS 1.3, certificates, a token and a login, and
// returns its configuration file.
func securedConfig(t *testing.T) (p *process, path string) {
	t.Helper()
	certs, secret := certificates(t), file(t, "s3cret\n")
	listen, admin := "mtls:"+attunetest.FreeAddr(t)+"?read=eventual", attunetest.FreeAddr(t)
	path = file(t, fmt.Sprintf(`listen = %s
admin = %s # for operators
admin-tls = mutual
admin-token-file = %s
auth-file = %s
tls-min-version = 1.3
tls-cert = %[5]s/n.crt
tls-key = %[5]s/n.key
tls-ca = %[5]s/ca.crt
client-user = shop
client-password-file = %[3]s
`, listen, admin, secret, file(t, "shop:s3cret"), certs))
	return startServe(t, "--config", path, "--listen", listen, "--admin", admin), path
}

func TestCommandsUseTheConfigurationFile(t *testing.T) {
	t.Parallel()
	p, path := securedConfig(t)
	for _, line := range []string{
		"set k v", "get k", "explain k", "show", "ready", "serve --check", "snapshot save " + filepath.Join(t.TempDir(), "snap"),
		"bench --ops 10 --keys 10 --conns 1 --warmup 0 --rounds 1",
	} {
		if out, errs, code := run(t, "", append(strings.Fields(line), "--config", path)...); code != 0 {
			t.Errorf("%s --config: %d, %s%s", line, code, out, errs)
		}
	}
	variable := []string{"ATTUNE_CONFIG=" + path}
	if out, errs, code := runWith(t, variable, "get k\nshow\n", "cli"); code != 0 {
		t.Errorf("a script with ATTUNE_CONFIG: %d, %s%s", code, out, errs)
	}
	if _, errs, _ := run(t, "", "get", "k", "--config", path, "--user", "ann"); !strings.Contains(errs, "no password for user ann") {
		t.Errorf("another user: %s", errs)
	}
	// A login would be stored as an item by a server without users.
	other := startServe(t)
	if _, errs, code := runWith(t, variable, "", "get", "k", "-s", other.addr); code != 1 {
		t.Errorf("another server: %d, %s", code, errs)
	}
	if out, _, _ := run(t, "", "stats", "-s", other.addr); !strings.Contains(strings.Join(strings.Fields(out), " "), "cmd_set 0") {
		t.Errorf("another server received the login:\n%s", out)
	}
	for _, addr := range []string{strings.TrimPrefix(p.addr, "tls:"), p.admin} {
		if _, err := tls.Dial("tcp", addr, &tls.Config{MaxVersion: tls.VersionTLS12}); err == nil || !strings.Contains(err.Error(), "protocol version") {
			t.Errorf("TLS 1.2 at %s: %v", addr, err)
		}
	}
}

func TestCheck(t *testing.T) {
	t.Parallel()
	dir, junk := t.TempDir(), file(t, "junk\n")
	busy, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer busy.Close()
	for line, want := range map[string]string{
		"--listen=" + busy.Addr().String() + " --backend=pebble://" + dir + "/new/values": "",
		"--backend=memcached://" + attunetest.FreeAddr(t):                                 "",
		"--backend=valkey://" + attunetest.FreeAddr(t):                                    "",
		"--listen=127.0.0.1:80000":                                                        "0 to 65535",
		"--join=127.0.0.1:80000":                                                          "0 to 65535",
		"--join=127.0.0.1:7946":                                                           "set expect",
		"--listen=0.0.0.0:9090":                                                           "is taken by listen",
		"--listen=0.0.0.0:8000,[::]:8000":                                                 "",
		"--listen=127.0.0.1:7400":                                                         "",
		"--listen=127.0.0.1:7400 --expect=3":                                              "is taken by listen",
		"--listen=unix:" + junk:                                                           "no socket",
		"--listen=unix:/" + strings.Repeat("a", 120):                                      "at most",
		"--name=a/b --expect=3":                                                           "slash",
		"--max-conns=0":                                                                   "--max-conns",
		"--auth-file=" + junk:                                                             "auth-file",
		"--tls-cert=" + junk:                                                              junk,
		"--expect=3 --gossip-key-file=" + junk:                                            "gossip-key-file",
		"--data-dir=" + junk + "/data":                                                    "not a directory",
		"--backend=pebble://" + junk:                                                      "not a directory",
		"--backend=pebble://relative":                                                     "absolute",
		"--backend=mongo://a":                                                             "unknown backend",
		"--keyspaces=lock:*":                                                              "wildcards",
		"--listen=tls:127.0.0.1:0 --listen-tls-cert=" + junk:                              "listen: ",
		"--admin-tls=require --admin-tls-cert=" + junk:                                    "admin: ",
	} {
		_, errs, code := run(t, "", append([]string{"serve", "--check"}, strings.Fields(line)...)...)
		if (code == 0) != (want == "") || !strings.Contains(errs, want) {
			t.Errorf("%s: %d, %s; want %q", line, code, errs, want)
		}
	}
	if left, _ := os.ReadDir(dir); len(left) > 0 {
		t.Errorf("it has created %v", left)
	}
}

func TestBareCommandsUseTheFileOfThePackage(t *testing.T) {
	defer func(usual string) { connect.PackageConfig = usual }(connect.PackageConfig)
	connect.PackageConfig = file(t, "listen = 127.0.0.1:1\nclient-user = ops\n")
	for line, uses := range map[string]bool{"show": true, "show -s 127.0.0.1:2": false, "show --config=": false, "bench --vs 127.0.0.1:2": false} {
		cmd, args, _ := newRootCommand().Find(strings.Fields(line))
		if err := errors.Join(cmd.ParseFlags(args), connect.UseConfig(cmd)); err != nil {
			t.Fatal(err)
		}
		server, user := cmd.Flag("server").Value.String(), cmd.Flag("user").Value.String()
		if strings.Contains(server, "127.0.0.1:1") != uses || (user == "ops") != uses {
			t.Errorf("%s goes to %s as %q", line, server, user)
		}
	}
}

func TestBareCommandsFindTheProxyOfTheMachine(t *testing.T) {
	defer func(usual string) { connect.PackageConfig = usual }(connect.PackageConfig)
	check := func() {
		for line, uses := range map[string]bool{"show": true, "cli": true, "import": true, "snapshot restore f": true, "show -s 127.0.0.1:2": false, "leader": false} {
			cmd, args, _ := newRootCommand().Find(strings.Fields(line))
			if err := errors.Join(cmd.ParseFlags(args), connect.UseConfig(cmd)); err != nil {
				t.Fatal(err)
			}
			if server := cmd.Flag("server").Value.String(); strings.Contains(server, "unix:/proxy") != uses {
				t.Errorf("%s goes to %s", line, server)
			}
		}
	}
	connect.PackageConfig = file(t, "client-server = unix:/proxy\n")
	check()
	connect.PackageConfig += ".absent"
	t.Setenv("ATTUNE_CLIENT_SERVER", "unix:/proxy")
	check()
}

// With --server, a command ignores the file of ATTUNE_CONFIG. So the command that show advises must name that file.
func TestAdvisedFlagsGiveAccess(t *testing.T) {
	secure := "tls:" + attunetest.FreeAddr(t)
	listen := attunetest.FreeAddr(t) + "," + secure
	path := filepath.Join(t.TempDir(), "ann's config.ini")
	text := fmt.Sprintf("listen = %s\ntls-cert = %[2]s/n.crt\ntls-key = %[2]s/n.key\ntls-ca = %[2]s/ca.crt\n", listen, certificates(t))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	startServe(t, "--config", path, "--listen", listen)
	t.Setenv("ATTUNE_CONFIG", path)
	words, err := exec.Command("sh", "-c", `printf '%s\n'`+connect.AccessArguments(view.NewShowCommand().Flags())).Output()
	if err != nil {
		t.Fatal(err)
	}
	flags := strings.Split(strings.TrimSpace(string(words)), "\n")
	if out, errs, code := run(t, "", append([]string{"show", "-s", secure}, flags...)...); code != 0 {
		t.Errorf("%q: %d, %s%s", flags, code, out, errs)
	}
}
