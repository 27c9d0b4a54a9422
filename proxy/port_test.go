package proxy

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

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
