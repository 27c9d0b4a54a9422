package lookup

import (
	"context"
	"net/netip"
	"slices"
	"testing"
)

func TestNameOfAListenerHasAllAddressesOfThisMachine(t *testing.T) {
	source := func(_ context.Context, host string) ([]netip.Addr, error) {
		if host != "cache" {
			return nil, nil
		}
		return []netip.Addr{netip.IPv6Loopback(), netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("127.0.0.1")}, nil
	}
	own := []string{"127.0.0.1:1", "[::1]:1"}
	if isUnavailable(netip.IPv6Loopback()) {
		own = own[:1]
	}
	for addr, want := range map[string][]string{"cache:1": own, "other:1": nil, ":1": nil, "[::]:1": nil, "unix:/cache": nil} {
		if want == nil {
			want = []string{addr}
		}
		if got := ListenAddrs(t.Context(), source, addr); !slices.Equal(got, want) {
			t.Errorf("%s stands for %q, want %q", addr, got, want)
		}
	}
}
