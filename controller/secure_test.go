package controller

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/tlsfiles"
)

// issued writes files for a controller called n1 and a client called alice.
func issued(t *testing.T) (names tlsfiles.Names, client *tls.Config) {
	t.Helper()
	ca, err := tlsfiles.NewCA("test", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	caPEM, _, _ := ca.PEM()
	cert, key, err := ca.Issue("n1", []string{"n1", "127.0.0.1"}, time.Time{}, time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	names = tlsfiles.Names{Cert: filepath.Join(dir, "crt"), Key: filepath.Join(dir, "key"), CA: filepath.Join(dir, "ca")}
	for path, text := range map[string][]byte{names.Cert: cert, names.Key: key, names.CA: caPEM} {
		if err := os.WriteFile(path, text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cert, key, err = ca.IssueClient("alice", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	client = &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{pair}}
	client.RootCAs.AppendCertsFromPEM(caPEM)
	return names, client
}

// TestAdminTLS asks an admin address in each mode: without TLS, with it, and with a certificate,
// while another client holds half a handshake open.
func TestAdminTLS(t *testing.T) {
	t.Parallel()
	names, known := issued(t)
	unknown := known.Clone()
	unknown.Certificates = nil
	for _, c := range []struct {
		mode                  string
		plain, unknown, known bool
	}{
		{config.TLSOff, true, false, false}, {config.TLSAccept, true, true, true}, {config.TLSRequire, false, true, true}, {config.TLSMutual, false, false, true},
	} {
		t.Run(c.mode, func(t *testing.T) {
			core, logs := observer.New(zap.InfoLevel)
			cfg := testConfig(t)
			cfg.Admin, cfg.TLS, cfg.AdminTLS.Mode, cfg.Log = "127.0.0.1:0", names, c.mode, zap.New(core)
			n := start(t, cfg)
			held, err := net.Dial("tcp", n.AdminAddr())
			if err != nil {
				t.Fatal(err)
			}
			defer held.Close()
			held.Write([]byte{tlsfiles.Handshake, 3})
			ask := func(scheme string, config *tls.Config) bool {
				client := http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
				resp, err := client.Post(scheme+"://"+n.AdminAddr()+"/join", "application/x-www-form-urlencoded", strings.NewReader("at=here"))
				if err != nil {
					return false
				}
				defer resp.Body.Close()
				body, _ := io.ReadAll(resp.Body)
				return resp.StatusCode == http.StatusConflict && strings.Contains(string(body), "is alone")
			}
			if plain, anonymous, named := ask("http", nil), ask("https", unknown), ask("https", known); plain != c.plain || anonymous != c.unknown || named != c.known {
				t.Errorf("answers plain text: %v, TLS: %v, TLS with a certificate: %v", plain, anonymous, named)
			}
			var who []string
			for _, line := range logs.FilterMessage("admin request").All() {
				who = append(who, line.ContextMap()["who"].(string))
			}
			if has := strings.HasSuffix(strings.Join(who, ","), "certificate of alice"); has != c.known {
				t.Errorf("the log has %q", who)
			}
		})
	}
}

// TestUnprotected is what the log, the page and attune show say of ports.
func TestUnprotected(t *testing.T) {
	cfg := testConfig(t)
	cfg.Listen, cfg.Admin, cfg.Peer, cfg.Gossip = []string{"127.0.0.1:1", "unix:/x", "tls:0.0.0.0:2", ":3"}, "0.0.0.0:4", "10.0.0.1:5", "localhost:6"
	cfg.Join = []string{"10.0.0.2:6"}
	if got := cfg.Unprotected(false); got != "listen :3, peer 10.0.0.1:5, admin 0.0.0.0:4" {
		t.Error(got)
	}
	cfg.PeerTLS.Mode, cfg.AdminTLS.Mode, cfg.Listen = config.TLSAccept, config.TLSRequire, cfg.Listen[:3]
	if got := cfg.Unprotected(false); got != "peer 10.0.0.1:5" {
		t.Error(got)
	}
}
