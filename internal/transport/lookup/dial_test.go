package lookup_test

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// A lookup takes more than half of the timeout, so each dial but the first uses the result of the one before it.
func TestDialsFollowANameWithSlowLookups(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	const timeout = 8 * time.Second
	addr := fmt.Sprint("cache:", l.Addr().(*net.TCPAddr).Port) // the name has other addresses than l, so each dial is refused
	for name, dial := range map[string]func(){
		"Dial": func() {
			ctx, cancel := context.WithTimeout(context.Background(), timeout)
			defer cancel()
			_, _ = lookup.Dial(ctx, "tcp", addr)
		},
		"closed client": func() {
			c := client.New(addr)
			c.Timeout = timeout
			c.Close()
			_ = c.Ping()
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			ip := netip.MustParseAddr("127.0.0.1")
			lookup.UseSource(t, func(ctx context.Context, _ string) ([]netip.Addr, error) {
				select {
				case <-time.After(5 * time.Second):
					ip = ip.Next()
					return []netip.Addr{ip}, nil
				case <-ctx.Done():
					return nil, ctx.Err()
				}
			})
			for range 3 {
				dial()
				time.Sleep(10 * time.Second)
			}
			if ips, err := lookup.IPs(t.Context(), "cache"); err != nil || ips[0].String() != "127.0.0.4" {
				t.Errorf("%s: got %v, %v, want the result of the third lookup", name, ips, err)
			}
		})
	}
}
