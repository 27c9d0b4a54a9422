package controller

import (
	"crypto/tls"
	"net/http"
	"strings"
	"testing"

	"github.com/attunekv/attune/controller/config"
)

func TestReadTokenGivesOnlyFigures(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.AdminTokenFile, cfg.AdminReadTokenFile, cfg.Pprof = authFile(t, "admin"), authFile(t, "reader"), true
	h := dialKeys(t, start(t, cfg))
	h.base = strings.TrimSuffix(h.base, "keys/")
	const reader, admin = "Authorization: Bearer reader", "Authorization: Bearer admin"
	h.want(200, "GET", "healthz", "")
	h.want(200, "GET", "readyz", "")
	for _, path := range []string{"", "api/node", "metrics", "config"} {
		h.want(401, "GET", path, "")
		h.want(401, "GET", path, "", "Authorization: Bearer wrong")
		for _, header := range []string{reader, admin, basicAuth("anyone", "reader")} {
			h.want(200, "GET", path, "", header)
		}
	}
	for _, path := range []string{"snapshot", "explain?key=k", "top", "watch", "trace", "debug/pprof/", "keys/k"} {
		h.want(401, "HEAD", path, "", reader)
	}
	h.want(401, "POST", "flush", "", reader)
}

func TestMutualAdminTLSChecksTheIssuer(t *testing.T) {
	t.Parallel()
	names, own := issued(t)
	_, foreign := issued(t)
	cfg := gatewayConfig(t)
	cfg.TLS, cfg.AdminTLS.Mode = names, config.TLSMutual
	n := start(t, cfg)
	ask := func(cert *tls.Certificate) error {
		conf := own.Clone()
		conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
		client := http.Client{Transport: &http.Transport{TLSClientConfig: conf, DisableKeepAlives: true}}
		resp, err := client.Get("https://" + n.AdminAddr() + "/healthz")
		if err != nil {
			return err
		}
		return resp.Body.Close()
	}
	if err := ask(&own.Certificates[0]); err != nil {
		t.Error(err)
	}
	if ask(&foreign.Certificates[0]) == nil {
		t.Error("a certificate of another CA is accepted")
	}
}

func TestTraceNeedsATokenWhereClientsLogIn(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.AuthFile = authFile(t, "reader:x read-only")
	const command = "ms k 1\r\n1\r\n"
	if status, body := httpDo(t, start(t, cfg), "POST", "/trace", command); !strings.Contains(body, "set admin-token-file") {
		t.Errorf("without a token: %d %s", status, body)
	}
	cfg.AdminTokenFile = authFile(t, "admin")
	n := start(t, cfg)
	h := dialKeys(t, n)
	h.base = strings.TrimSuffix(h.base, "keys/")
	h.want(200, "POST", "trace", command, "Authorization: Bearer admin")
	dial(t, n).ask(login("reader", "x")+"mg k\r\n", "STORED\r\nHD\r\n")
}
