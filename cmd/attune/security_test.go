//go:build unix

package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/attunetest"
)

// TestTLS checks that bench accepts the certificate, and that there is no response in plain text.
func TestTLS(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	ca, err := tlsfiles.NewCA("test", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	caCert, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	cert, key, err := ca.Issue("server", []string{"127.0.0.1"}, time.Time{}, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{"ca.crt": caCert, "server.pem": append(cert, key...)} {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	addr := attunetest.FreeAddr(t)
	startServe(t, "--listen", "127.0.0.1:0,tls:"+addr, "--tls-cert", filepath.Join(dir, "server.pem"))
	load := []string{"bench", "--server", "tls:" + addr, "--ops", "100", "--keys", "10", "--conns", "2", "--warmup", "0s", "--verify"}
	if out, errs, code := run(t, "", load...); code == 0 || !strings.Contains(errs, "unknown authority") {
		t.Errorf("a certificate of an unknown CA: exit %d, %s%s", code, out, errs)
	}
	environ := []string{"SSL_CERT_FILE=" + filepath.Join(dir, "ca.crt")}
	if out, errs, code := runWith(t, environ, "", load...); code != 0 || !strings.Contains(out, " 0 errors") {
		t.Errorf("exit %d, %s%s", code, out, errs)
	}
}

// TestPasswd logs in with a line from the command.
func TestPasswd(t *testing.T) {
	t.Parallel()
	line, errs, code := run(t, "s3cret\n", "passwd", "shop", "--prefix", "shop:")
	if code != 0 || strings.Contains(line, "s3cret") {
		t.Fatalf("exit %d: %s%s", code, line, errs)
	}
	users := file(t, line)
	p := startServe(t, "--auth-file", users)
	c := dial(t, "tcp", p.addr)
	c.send("set x 0 0 11\r\nshop s3cret\r\nset shop:1 0 0 1\r\n1\r\nget x\r\n")
	c.expect("STORED\r\nSTORED\r\nCLIENT_ERROR permission denied\r\n")
	for what, text := range map[string]string{"log": p.logged(), "/config": p.get(t, "/config"), "/metrics": p.get(t, "/metrics")} {
		if strings.Contains(text, "s3cret") || strings.Contains(text, "$2a$") {
			t.Errorf("%s shows a secret", what)
		}
	}
	if _, errs, code := run(t, "", "trace", "set", "shop:1", "1", "-s", p.addr, "--user", "shop", "--password-file", file(t, "s3cret")); code == 0 || !strings.Contains(errs, "set admin-token-file") {
		t.Errorf("a trace without admin token: exit %d, %s", code, errs)
	}
	if _, err := client.New(p.addr).Get("a"); err == nil || !strings.Contains(err.Error(), "unauthenticated") {
		t.Errorf("a client without password: %v", err)
	}
	if line, errs, _ := run(t, "s3cret\n", "passwd", "reports", "--read-only"); !strings.HasSuffix(line, " read-only\n") {
		t.Errorf("with --read-only: %s%s", line, errs)
	}
	if line, errs, _ := run(t, "s3cret\n", "passwd", "cron", "--flush-by-delete"); !strings.HasSuffix(line, " flush-by-delete\n") {
		t.Errorf("with --flush-by-delete: %s%s", line, errs)
	}
	if _, errs, code := run(t, "\n", "passwd", "shop"); code != 2 || !strings.Contains(errs, "want a password") {
		t.Errorf("an empty password: exit %d, %s", code, errs)
	}
}

// A renewed certificate keeps its hosts, and that of an operator is not valid for a controller.
func TestCerts(t *testing.T) {
	t.Parallel()
	dir := certificates(t) // checks the modes of the files
	openAsPeer := func(name, host string) error {
		path := filepath.Join(dir, name)
		names := tlsfiles.Names{Cert: path + ".crt", Key: path + ".key", CA: filepath.Join(dir, "ca.crt"), Peer: true, PeerHosts: host}
		files, err := tlsfiles.Open(names, func(error) {})
		if err == nil {
			files.Close()
		}
		return err
	}
	if err := openAsPeer("n", "n2"); err != nil {
		t.Error(err)
	}
	if err := openAsPeer("alice", ""); err == nil || !strings.Contains(err.Error(), "key usage") {
		t.Errorf("the certificate of an operator: %v", err)
	}
}
