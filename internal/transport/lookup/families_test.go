package lookup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"

	"github.com/attunekv/attune/test/fakedns"
)

func TestAddressInUseStaysUntilItsFamilyIsAnswered(t *testing.T) {
	for _, c := range []struct{ inUse, records, failing, want string }{
		{"127.0.0.1", "::1", "ip4", "[::1 127.0.0.1]"},
		{"::1", "127.0.0.1", "ip6", "[127.0.0.1 ::1]"},
		{"127.0.0.1", "::1", "", "[::1]"},
		{"127.0.0.1", "127.0.0.2", "ip6", "[127.0.0.2]"},
	} {
		var server fakedns.Server
		server.Lead(c.records)
		server.FailOnly(c.failing)
		r := Resolver{DNS: server.Resolver()}
		got, err := r.Update(t.Context(), "cache.test.", []netip.Addr{netip.MustParseAddr(c.inUse)})
		if fmt.Sprint(got) != c.want {
			t.Errorf("%+v: got %v, %v", c, got, err)
		}
		r.Close()
		server.Wait()
	}
}

func TestLocalhostIsAlwaysLoopback(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := fmt.Sprint(":", l.Addr().(*net.TCPAddr).Port)
	for _, answer := range [][]netip.Addr{nil, {netip.MustParseAddr("127.0.0.9")}} {
		r := Resolver{Source: func(context.Context, string) ([]netip.Addr, error) { return answer, nil }}
		for _, name := range []string{"localhost", "LOCALHOST."} {
			conn, err := r.DialContext(t.Context(), "tcp", name+port)
			if err != nil {
				t.Fatalf("%s with the addresses %v: %v", name, answer, err)
			}
			conn.Close()
			if got := ListenAddrs(t.Context(), r.IPs, name+port); got[0] != l.Addr().String() {
				t.Errorf("%s with the addresses %v listens at %v", name, answer, got)
			}
			if got := ListenAddr(name + port); got != l.Addr().String() {
				t.Errorf("%s has its only listener at %s", name, got)
			}
		}
		r.Close()
	}
}
