package sharding

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/servers/clienthash"
)

func TestMatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dns := map[string][]string{"alias": {"10.0.0.9", "10.0.0.2"}, "c.example": {"10.0.0.3"}, "n1": {"10.0.0.1"}}
		m := newMatcher(func(_ context.Context, host string) (ips []netip.Addr, _ error) {
			if dns[host] == nil {
				return nil, errors.New("no such host")
			}
			for _, ip := range dns[host] {
				ips = append(ips, netip.MustParseAddr(ip))
			}
			return ips, nil
		})
		all := listeners{
			"n1":     clientAddrs([]string{"tls::11211?read=eventual", "127.0.0.1:11211"}, "10.0.0.1:7400"),
			"n1b":    {"10.0.0.1:11212"},
			"n2":     {"10.0.0.2:11211", "127.0.0.1:11211"},
			"n3":     clientAddrs([]string{"c.example:11211", "unix:/run/attune.sock"}, ""),
			"absent": nil,
		}
		check := func(list, want string) {
			t.Helper()
			servers, _, err := clienthash.ParseURL(clienthash.Scheme + list)
			if got := m.match(t.Context(), servers, all); err != nil || !slices.Equal(got, strings.Split(want, ",")) {
				t.Errorf("%s is %q, %v; want %s", list, got, err, want)
			}
		}
		check("10.0.0.1:11211,/run/attune.sock,10.0.0.2:1", "n1,n3,")
		check("n2=10.0.0.1:11211,n3=10.9.9.9:1", "n1,n3")
		check("n2.attune.svc:8000,absent:11211", "n2,absent")
		check("n1:11211,n1:11212", "n1,n1b")
		check("alias:11211,10.0.0.3:11211,unknown:11211", "n2,n3,")
		check("127.0.0.1:11211", "")

		delete(dns, "alias")
		time.Sleep(resolveEvery)
		check("alias:11211", "n2")
		dns["alias"] = []string{"10.0.0.1"}
		time.Sleep(resolveEvery)
		check("alias:11211", "n1")
	})
}
