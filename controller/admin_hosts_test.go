package controller

import (
	"net/http"
	"testing"
)

func TestAdminHosts(t *testing.T) {
	t.Parallel()
	cfg := gatewayConfig(t)
	cfg.AdminHosts = []string{"cache.example.com"}
	h := dialKeys(t, start(t, cfg))
	for host, want := range map[string]int{"cache.example.com:9090": 404, "site.example.com": 403} {
		r, err := http.NewRequest(http.MethodGet, h.base+"k", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Host = host
		resp, err := h.transport.RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != want {
			t.Errorf("%s: %d, want %d", host, resp.StatusCode, want)
		}
	}
}
