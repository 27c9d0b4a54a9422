package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/test/attunetest"
)

// TestCommandsLogIn runs every command that is a memcache client with TLS and a login.
func TestCommandsLogIn(t *testing.T) {
	t.Parallel()
	certs := certificates(t)
	ca, token := filepath.Join(certs, "ca.crt"), file(t, "s3cret")
	seed, plain := attunetest.FreeAddr(t), attunetest.FreeAddr(t)
	var cluster []*process
	for i, gossip := range []string{seed, "127.0.0.1:0"} {
		args := []string{
			"--name", fmt.Sprint("n", i+1), "--join", seed, "--expect", "1", "--gossip", gossip, "--peer", "127.0.0.1:0", "--consistency", "eventual",
			"--admin", attunetest.FreeAddr(t), "--auth-file", file(t, "shop:s3cret"), "--admin-token-file", token,
			"--tls-cert", filepath.Join(certs, "n.crt"), "--tls-key", filepath.Join(certs, "n.key"),
		}
		listen := "tls:" + attunetest.FreeAddr(t)
		if i == 0 {
			listen += "," + plain
		}
		cluster = append(cluster, startServe(t, append(args, "--listen", listen)...))
	}
	secure, adminAddr := "tls:"+strings.TrimPrefix(cluster[0].addr, "tls:"), cluster[0].admin
	login := []string{"--tls-ca", ca, "--user", "shop", "--password-file", token}
	snap := filepath.Join(certs, "snap")
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"cli", "-s", secure}, ""},
		{[]string{"set", "k", "v", "-s", secure}, "STORED"},
		{[]string{"get", "k", "--admin", adminAddr}, "v"},
		{[]string{"explain", "k", "-s", secure}, "n2"},
		{[]string{"trace", "get", "k", "-s", secure}, "answered"},
		{[]string{"show", "-s", secure}, "tls:127.0.0.1"},
		{[]string{"ready", "-s", secure}, "ready"},
		{[]string{"snapshot", "save", snap, "-s", secure}, ""},
		{[]string{"snapshot", "restore", snap, "-s", secure}, "restored 1 items"},
		{[]string{"bench", "--server", secure, "--ops", "100", "--keys", "10", "--conns", "2", "--warmup", "0s", "--verify"}, " 0 errors"},
		{[]string{"bench", "--server", secure, "--protocol", "binary", "--ops", "100", "--keys", "10", "--conns", "2", "--warmup", "0s"}, " 0 errors"},
	} {
		c.args = append(c.args, login...)
		if c.args[0] != "bench" { // bench needs no admin address
			c.args = append(c.args, "--admin-token-file", token)
		}
		if out, errs, code := run(t, "", c.args...); code != 0 || !strings.Contains(out, c.want) {
			t.Errorf("%q: exit status %d, want %q\n%s%s", c.args, code, c.want, out, errs)
		}
	}
	out, errs, _ := run(t, "", append([]string{"verify", "-s", secure, "--time", "1s", "--admin-token-file", token}, login...)...)
	summary := regexp.MustCompile(`eventual: held; ([1-9][\d,]*) of ([\d,]+) commands answered by 2 controllers`).FindStringSubmatch(out)
	if summary == nil || summary[1] != summary[2] {
		t.Errorf("verify:\n%s%s", out, errs)
	}
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"get", "k", "-s", secure}, "unknown authority"},
		{[]string{"get", "k", "-s", secure, "--tls-ca", ca}, "requires a login: CLIENT_ERROR unauthenticated"},
		{[]string{"show", "-s", secure, "--tls-ca", ca}, "--user and --password-file"},
		{[]string{"explain", "k", "-s", secure, "--tls-ca", ca}, "--user and --password-file"},
		{[]string{"import", "-s", secure, "--tls-ca", ca}, "--user and --password-file"},
		{[]string{"snapshot", "restore", snap, "-s", secure, "--tls-ca", ca}, "--user and --password-file"},
		{[]string{"bench", "--server", secure, "--tls-ca", ca}, "--user and --password-file"},
		{[]string{"verify", "-s", secure, "--tls-ca", ca}, "--user and --password-file"},
		{[]string{"get", "k", "-s", secure, "--tls-ca", ca, "--user", "shop"}, "no password for user shop"},
		{[]string{"get", "k", "-s", plain, "--password-file", token}, "give --user"},
		{[]string{"get", "k", "-s", plain, "--user", "shop", "--password-file", ca}, `rejects the login of user "shop": CLIENT_ERROR authentication failure`},
		{[]string{"bench", "--server", plain, "--protocol", "binary", "--user", "shop", "--password-file", ca}, `rejects the login of user "shop": Auth failure.`},
		{[]string{"get", "k", "-s", "tls:" + plain}, "the server does not use TLS at this address"},
		{[]string{"get", "k", "-s", strings.TrimPrefix(secure, "tls:")}, "speaks TLS only"},
		{append([]string{"import", "-s", secure}, login...), "give them the setting warm-from"},
	} {
		if out, errs, code := run(t, "", c.args...); code == 0 || !strings.Contains(errs, c.want) {
			t.Errorf("%q: exit status %d, want %q\n%s%s", c.args, code, c.want, out, errs)
		}
	}
	c := client.New(secure)
	defer c.Close()
	c.Access = client.Access{User: "shop", Password: "s3cret", TLS: admin.TLS{CA: ca}.Config}
	var found string
	err := c.Raw(t.Context(), []byte("config get cluster\r\n"), func(line, _ []byte) bool {
		found += string(line) + "\n"
		return string(line) != "END"
	})
	for _, p := range cluster {
		if _, port, _ := strings.Cut(strings.TrimPrefix(p.addr, "tls:"), ":"); err != nil || !strings.Contains(found, "127.0.0.1|127.0.0.1|"+port) {
			t.Errorf("config get cluster lacks port %s: %v\n%s", port, err, found)
		}
	}
	environ := []string{"ATTUNE_CLIENT_USER=shop", "ATTUNE_CLIENT_PASSWORD=s3cret"}
	if out, errs, code := runWith(t, environ, "get k\nshow\n", "cli", "-s", plain); code != 0 || !strings.HasPrefix(out, "v\n") {
		t.Errorf("with variables: exit status %d\n%s%s", code, out, errs)
	}
}
