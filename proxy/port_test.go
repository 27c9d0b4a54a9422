package proxy

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/test/attunetest"
	"github.com/attunekv/attune/test/fakedns"
	"github.com/attunekv/attune/test/simnet"
)

func TestPortLeavesAnUnreadyControllerAndReturns(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.expectCurrent(s.a)
		s.a.change(func() { s.a.why = "disk is full" })
		time.Sleep(time.Second)
		s.expectCurrent(s.b)
		s.b.change(func() { s.b.why = "no quorum" })
		time.Sleep(time.Second)
		s.connect().ask("get k\r\n", "END\r\n") // one keyspace may be the reason
		s.b.change(func() { s.b.why = "" })
		time.Sleep(time.Second)
		s.a.change(func() { s.a.why = "" })
		time.Sleep(returnAfter - time.Second)
		s.expectCurrent(s.b)
		time.Sleep(2 * time.Second)
		s.expectCurrent(s.a)
	})
}

func TestServerWithoutAnnouncementsIsNotUsed(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := &stage{t: t, a: startFake(t, 1), b: startFake(t, 2)}
		s.a.change(func() { s.a.old = true })
		s.start(nil, s.a.addr(), s.b.addr())
		s.connect().ask(set("k"), "STORED\r\n")
		s.expect(s.b, "set k 0 0 1")
	})
}

func TestProxiesSpreadOverControllers(t *testing.T) {
	const proxies = 600
	type choice struct{ first, second string }
	counts := make(map[choice]int)
	for seed := range uint64(proxies) {
		p := New(Options{IsLocal: func(string) bool { return false }})
		p.seed = seed
		all := []endpoint{{"cache:8000", "10.0.0.1"}, {"cache:8000", "10.0.0.2"}, {"cache:8000", "10.0.0.3"}}
		p.sortByPreference(all)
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
		p := New(Options{})
		defer p.names.Close()
		p.names.Source = func(ctx context.Context, _ string) ([]netip.Addr, error) {
			if !sleep.For(ctx, 5*time.Second) {
				return nil, ctx.Err()
			}
			return []netip.Addr{netip.MustParseAddr("127.0.0.1")}, nil
		}
		attunetest.Eventually(t, "the name has an address", func() bool {
			found, _ := p.lookUp(t.Context(), "cache:8000", nil)
			return len(found) == 1
		})
	})
}

func TestControllerStaysWhileOnlyItsFamilyCannotBeLookedUp(t *testing.T) {
	var server fakedns.Server
	defer server.Wait()
	server.Lead("127.0.0.1", "::1")
	server.FailOnly("ip4")
	p := New(Options{})
	defer p.names.Close()
	p.names.DNS = server.Resolver()
	known := endpoint{"cache.test.:8000", "127.0.0.1"}
	if found, err := p.lookUp(t.Context(), known.addr, []endpoint{known}); len(found) != 2 {
		t.Errorf("found %v, %v, want both addresses", found, err)
	}
}

func TestHostNameIsLookedUpAgain(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s := &stage{t: t, a: startFake(t, 1), b: startFake(t, 2)}
		var named atomic.Pointer[fake]
		simnet.Of(t).SetNames(func(netip.Addr, string) []netip.Addr {
			if f := named.Load(); f != nil {
				return []netip.Addr{netip.MustParseAddr(f.ip)}
			}
			return nil
		})
		s.start(nil, "cache:8000")
		u := s.connect()
		u.ask("version\r\n", "VERSION 9.9.9\r\n")
		for _, f := range []*fake{s.a, s.b} {
			named.Store(f)
			time.Sleep(lookupEvery + time.Second)
			named.Store(nil) // a name server that fails changes nothing
			time.Sleep(lookupEvery + time.Second)
			u.ask(set("k"), "STORED\r\n")
			s.expect(f, "set k 0 0 1")
		}
	})
}

func TestPortPrefersTheMajority(t *testing.T) {
	play(t, nil, func(s *stage) {
		s.a.change(func() { s.a.minority = true })
		time.Sleep(2 * returnAfter)
		s.expectCurrent(s.b)
		s.b.host.Kill()
		time.Sleep(time.Second)
		s.connect().ask(set("k"), "STORED\r\n")
		if err := s.proxy.Ready(); err != nil {
			t.Errorf("with one controller left: %v", err)
		}
	})
}
