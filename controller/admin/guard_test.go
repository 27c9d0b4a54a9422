package admin

import (
	"fmt"
	"net"
	"net/http"
	"testing"

	"github.com/attunekv/attune/consistency"
)

// Elsewhere than on a loopback address, names are the network's business.
func TestAdminAnswersToNames(t *testing.T) {
	a, _ := start(t, consistency.Eventual)
	for address, want := range map[string]int{"10.0.0.1:9090": 200, "127.0.0.7:9090": 403, "[::1]:9090": 403} {
		at, err := net.ResolveTCPAddr("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		ok := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "ok") })
		got := &recorder{header: http.Header{}, status: 200}
		req, err := http.NewRequest(http.MethodGet, "http://n1.example:9090/metrics", nil)
		if err != nil {
			t.Fatal(err)
		}
		a.guard(ok, at).ServeHTTP(got, req)
		if got.status != want {
			t.Errorf("%s: %d, want %d", address, got.status, want)
		}
	}
}

type recorder struct {
	header http.Header
	status int
}

func (r *recorder) Header() http.Header         { return r.header }
func (r *recorder) Write(b []byte) (int, error) { return len(b), nil }
func (r *recorder) WriteHeader(status int)      { r.status = status }
