package connect

import (
	"testing"

	"github.com/attunekv/attune/client/admin"
	"github.com/attunekv/attune/internal/report/status"
)

func TestRedirectKeepsHTTPS(t *testing.T) {
	summary := status.Summary{Members: []status.Member{{Name: "n2", Admin: "n2:9090"}}}
	for from, want := range map[string]string{"https://n1:9090/": "https://n2:9090", "http://n1:9090": "n2:9090"} {
		at := admin.Client{Addr: from}
		if err := Redirect(&at, &summary, "n2"); err != nil || at.Addr != want {
			t.Errorf("%s became %s, want %s: %v", from, at.Addr, want, err)
		}
	}
}
