package admin

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency"
	"github.com/attunekv/attune/controller/config"
)

var ownAddress = &net.TCPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 9090}

// requestFrom returns a request that has arrived at ownAddress.
func requestFrom(remote, method, path string) *http.Request {
	ctx := context.WithValue(context.Background(), http.LocalAddrContextKey, ownAddress)
	r := httptest.NewRequestWithContext(ctx, method, "http://"+ownAddress.String()+path, nil)
	r.RemoteAddr = remote
	return r
}

func TestMachinesOfTheCluster(t *testing.T) {
	members := []members.Member{{Gossip: "10.0.0.2:7946"}, {Gossip: "[fd00::3]:7946"}, {Gossip: "10.0.0.4:7946", ForGood: true}, {}}
	for remote, want := range map[string]bool{
		"10.0.0.1:5": true, "127.0.0.1:5": true, "10.0.0.2:5": true, "[::ffff:10.0.0.2]:5": true, "[fd00::3%eth0]:5": true,
		"10.0.0.4:5": false, "10.0.0.22:5": false, "@": false,
	} {
		if got := comesFromCluster(requestFrom(remote, "GET", "/"), members); got != want {
			t.Errorf("%s: %t, want %t", remote, got, want)
		}
	}
}

func TestImpliedAddressRefusesOtherMachines(t *testing.T) {
	a, f := start(t, consistency.Eventual)
	f.settings.WithoutToken = config.AdminForMembers
	ok := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	routes := http.NewServeMux()
	routes.Handle("/", ok)
	routes.Handle("/snapshot", a.private(ok))
	for request, want := range map[string]int{
		"10.0.0.9:5 GET /metrics": 200, "10.0.0.9:5 GET /snapshot": 403, "10.0.0.9:5 POST /leave": 403,
		"10.0.0.1:5 GET /snapshot": 200, "10.0.0.1:5 POST /leave": 200,
	} {
		words, got := strings.Fields(request), httptest.NewRecorder()
		a.guard(routes, ownAddress).ServeHTTP(got, requestFrom(words[0], words[1], words[2]))
		if got.Code != want {
			t.Errorf("%s: %d, want %d", request, got.Code, want)
		}
	}
}
