package upstream

import (
	"context"
	"net/netip"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakedns"
	"github.com/attunekv/attune/test/simnet"
)

func TestProxiesSpreadOverControllers(t *testing.T) {
	const proxies = 600
	type choice struct{ first, second string }
	counts := make(map[choice]int)
	for seed := range uint64(proxies) {
		d := NewDialer(DialerOptions{Seed: seed, IsLocal: func(string) bool { return false }})
		all := []endpoint{{"cache:8000", "10.0.0.1"}, {"cache:8000", "10.0.0.2"}, {"cache:8000", "10.0.0.3"}}
		d.sortByPreference(all)
		counts[choice{all[0].ip, all[1].ip}]++
	}
	for c, n := range counts {
		if len(counts) != 6 || n < proxies/6*2/3 {
			t.Errorf("%d of %d proxies choose %v", n, proxies, c)
		}
	}
}

func TestSlowLookupOfAControllerFinishes(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		d := NewDialer(DialerOptions{})
		defer d.Close()
		d.names.Source = func(ctx context.Context, _ string) ([]netip.Addr, error) {
			if !sleep.For(ctx, 5*time.Second) {
				return nil, ctx.Err()
			}
			return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
		}
		attunetest.Eventually(t, "the name has an address", func() bool {
			found, _ := d.lookUp(t.Context(), "cache:8000", nil)
			return len(found) == 1
		})
	})
}

func TestControllerStaysWhileOnlyItsFamilyCannotBeLookedUp(t *testing.T) {
	var server fakedns.Server
	defer server.Wait()
	server.Lead("127.0.0.1", "::1")
	server.FailOnly("ip4")
	d := NewDialer(DialerOptions{})
	defer d.Close()
	d.names.DNS = server.Resolver()
	known := endpoint{"cache.test.:8000", "127.0.0.1"}
	if found, err := d.lookUp(t.Context(), known.addr, []endpoint{known}); len(found) != 2 {
		t.Errorf("found %v, %v, want both addresses", found, err)
	}
}
