package proxy

import (
	"context"
	"strings"
	"testing"
	"time"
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
