package valkey_test

import (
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

// secureValkey is a server that also listens by TLS, with a certificate for 127.0.0.1 and cache.example.
type secureValkey struct {
	plain, addr, port     string
	ca, stranger          string // files: the CA of its certificate, and another one
	clientCert, clientKey string // files of a client's certificate, which it requires
}

func startSecureValkey(t *testing.T) secureValkey {
	t.Helper()
	path, err := testbed.FindValkey()
	if err != nil {
		t.Skip(err)
	}
	if out, _ := exec.Command(path, "--port", "0", "--tls-port", "0").CombinedOutput(); strings.Contains(string(out), "CONFIG FILE ERROR") {
		t.Skip("this server is built without TLS")
	}
	dir := t.TempDir()
	write := func(name string, text []byte) string {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, text, 0o600); err != nil {
			t.Fatal(err)
		}
		return file
	}
	until := time.Now().Add(time.Hour)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	ca, err := tlsfiles.NewCA("test", until)
	must(err)
	caPEM, _, err := ca.PEM()
	must(err)
	other, err := tlsfiles.NewCA("other", until)
	must(err)
	otherPEM, _, err := other.PEM()
	must(err)
	cert, key, err := ca.Issue("valkey", []string{"127.0.0.1", "cache.example"}, time.Time{}, until)
	must(err)
	clientCert, clientKey, err := ca.IssueClient("attune", until)
	must(err)
	s := secureValkey{
		addr: attunetest.FreeAddr(t), ca: write("ca", caPEM), stranger: write("other", otherPEM),
		clientCert: write("client.crt", clientCert), clientKey: write("client.key", clientKey),
	}
	_, s.port, _ = net.SplitHostPort(s.addr)
	s.plain = attunetest.StartValkey(t, "--tls-port", s.port, "--tls-ca-cert-file", s.ca,
		"--tls-cert-file", write("crt", cert), "--tls-key-file", write("key", key)).Addr
	return s
}

// query is the options of a URL with this CA and the client's certificate.
func (s secureValkey) query(ca string) string {
	return "?" + url.Values{"ca": {ca}, "cert": {s.clientCert}, "key": {s.clientKey}}.Encode()
}

func TestValkeyWithTLSHoldsToBackend(t *testing.T) {
	attunetest.Slow(t)
	s := startSecureValkey(t)
	storetest.Run(t, func(t *testing.T) kvadapter.Backend {
		b, err := kvadapter.Open("rediss://" + s.addr + s.query(s.ca) + "&timeout=2m")
		if err != nil {
			t.Fatal(err)
		}
		return b
	}, storetest.Options{MaxValue: 100 << 10})
}

// Errors explain why access to a server failed.
func TestValkeyRefuses(t *testing.T) {
	t.Parallel()
	s := startSecureValkey(t)
	for _, c := range []struct{ name, spec, want string }{
		{"wrong CA", "valkeys://" + s.addr + s.query(s.stranger), "unknown authority"},
		{"wrong name", "valkeys://localhost:" + s.port + s.query(s.ca), "valid for cache.example, not localhost"},
		{"no client certificate", "valkeys://" + s.addr + "?ca=" + url.QueryEscape(s.ca), "certificate"},
		{"not TLS", "valkeys://" + s.plain + s.query(s.ca), "does it speak TLS?"},
		{"TLS", "valkey://" + s.addr + "?prefix=", "valkeys://"},
	} {
		if c.name != "not TLS" { // which waits for the timeout
			c.spec += "&timeout=2m"
		}
		b := kvtest.OpenValkey(t, c.spec)
		for range 2 {
			err := b.Put(t.Context(), kvtest.Key("k"), kvtest.Record(1, "v"))
			if !errors.Is(err, kvadapter.ErrUnavailable) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: %v, want %s", c.name, err, c.want)
			}
		}
	}
}
