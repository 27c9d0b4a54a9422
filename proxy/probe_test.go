package proxy

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/test/simnet"
)

func TestProxyIsNotReadyWhileNewConnectionsFail(t *testing.T) {
	play(t, nil, func(s *stage) {
		u := s.connect()
		u.ask(set("k"), "STORED\r\n")
		s.a.change(func() { s.a.refusal = tooManyConnections })
		time.Sleep(probeEvery + time.Second)
		if err := s.proxy.Ready(); err != nil {
			t.Errorf("one controller takes new connections, but %v", err)
		}
		s.b.change(func() { s.b.refusal = tooManyConnections })
		time.Sleep(probeEvery + time.Second)
		if err := s.proxy.Ready(); err == nil || !strings.Contains(err.Error(), "Too many open connections") {
			t.Errorf("the proxy says %v", err)
		}
		if n := s.logs.FilterMessage("new connections to a controller fail").Len(); n != 2 {
			t.Errorf("the log says so %d times for two controllers", n)
		}
		s.expectCurrent(s.a)
		u.ask(set("k"), "STORED\r\n")

		s.b.change(func() { s.b.refusal = "" })
		time.Sleep(reconnectAfter + time.Second)
		if err := s.proxy.Ready(); err != nil {
			t.Error(err)
		}
	})
}

func TestPortChoosesANearController(t *testing.T) {
	for distance, isNear := range map[time.Duration]bool{1400 * time.Microsecond: true, 3 * time.Millisecond: false} {
		simnet.Test(t, func(t *testing.T) {
			s := &stage{t: t, a: startFake(t, 1), b: startFake(t, 2)}
			s.a.change(func() { s.a.distance = distance })
			s.b.change(func() { s.b.distance = time.Millisecond })
			s.start(nil, s.a.addr(), s.b.addr())
			want := map[bool]*fake{true: s.a, false: s.b}[isNear] // among equals, the order holds that spreads proxies
			s.expectCurrent(want)
			time.Sleep(3 * returnAfter)
			if moves := s.proxy.ports[0].moves.Load(); moves != 0 {
				t.Errorf("the port has moved %d times", moves)
			}
		})
	}
}

func TestPortLeavesASlowLinkOnce(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		// The usual jitter of the network is as large as a margin, so it would decide on which side of one a distance is.
		simnet.Of(t).SetQuality(time.Nanosecond, 0)
		simnet.Of(t).SetDistance(func(_, _ netip.Addr) time.Duration { return simnet.LocalDelay })
		s := &stage{t: t, a: startFake(t, 1), b: startFake(t, 2)}
		s.start(nil, s.b.addr(), s.a.addr())
		slowFor := func(distance, period time.Duration, want *fake, wantMoves uint64) {
			t.Helper()
			s.a.change(func() { s.a.distance = distance })
			time.Sleep(period)
			s.expectCurrent(want)
			if moves := s.proxy.ports[0].moves.Load(); moves != wantMoves {
				t.Errorf("at %v, the port has moved %d times, want %d", distance, moves, wantMoves)
			}
		}
		between := s.proxy.ports[0].current.Load().lastProbe().roundTrip/2 + 3*sameDistance/2 // more than one margin, less than two
		slowFor(between, 2*returnAfter, s.a, 0)
		slowFor(0, returnAfter, s.a, 0)
		slowFor(40*time.Millisecond, probeEvery, s.a, 0) // a burst of load
		slowFor(0, returnAfter, s.a, 0)
		slowFor(40*time.Millisecond, 2*returnAfter, s.b, 1)
		slowFor(between, 2*returnAfter, s.b, 1)
		slowFor(0, 2*returnAfter, s.a, 2)
	})
}

func TestTrialNeedsThePortsThatServe(t *testing.T) {
	var o Options
	play(t, func(running *Options) { o = *running }, func(s *stage) {
		try := func() error {
			ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
			defer cancel()
			o.Former = s.proxy.Controllers()
			return New(o).Try(ctx)
		}
		both := func(change func(f *fake)) {
			for _, f := range []*fake{s.a, s.b} {
				f.change(func() { change(f) })
			}
			time.Sleep(probeEvery + time.Second)
		}
		if err := try(); err != nil {
			t.Error(err)
		}
		both(func(f *fake) { f.refusal = tooManyConnections })
		if try() == nil {
			t.Error("a reload would replace links that work by links that are refused")
		}
		both(func(f *fake) { f.why = "no quorum" })
		if err := try(); err != nil {
			t.Errorf("during an outage: %v", err)
		}
	})
}
