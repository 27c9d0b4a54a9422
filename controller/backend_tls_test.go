package controller

import (
	"testing"
	"time"

	"github.com/attunekv/attune/test/attunetest"
)

// A backend's certificate counts only while a server is used with it.
func TestReplacedBackendCertificateIsForgotten(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	expired := p.issue("expired", time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour))
	valid := p.issue("valid", time.Time{}, time.Now().Add(time.Hour))
	addr := attunetest.StartMemcached(t).Addr // it has no TLS: the files count even if no connection succeeds
	for _, scheme := range []string{"memcacheds", "valkeys"} {
		cfg := testConfig(t)
		url := func(cert, key string) string {
			return scheme + "://" + addr + "?timeout=50ms&cert=" + cert + "&key=" + key
		}
		cfg.Backend = url(expired.Cert, expired.Key)
		n := start(t, cfg)
		if warnings := n.env.Certificates.Warnings(); len(warnings) != 1 {
			t.Fatalf("%s: before the reload: %v", scheme, warnings)
		}
		cfg.Backend = url(valid.Cert, valid.Key)
		if err := n.Reconfigure(cfg); err != nil {
			t.Fatal(err)
		}
		if warnings := n.env.Certificates.Warnings(); len(warnings) != 0 {
			t.Errorf("%s: after the reload: %v", scheme, warnings)
		}
	}
}
