package controller

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/report/failure"
	attuneproxy "github.com/attunekv/attune/proxy"
	"github.com/attunekv/attune/test/simnet"
)

func TestTrunkCarriesValuesOfAllSizes(t *testing.T) {
	t.Parallel()
	pki := newPKI(t)
	var o attuneproxy.Options
	o.Access.TLS = func(string) (*tls.Config, error) { return pki.client(tlsfiles.Names{}), nil }
	eachDriver(t, func(t *testing.T, cfg Config) {
		own := pki.config()
		cfg.Listen, cfg.TLS, cfg.MaxItemSize = own.Listen, own.TLS, 2<<20
		for _, addr := range start(t, cfg).Addrs() {
			proxy := StartProxy(t, o, addr)
			stalled, c := dialAddr(t, proxy), dialAddr(t, proxy)
			large := pattern(1<<20, 1)
			stalled.set("large", large)
			stalled.send(strings.Repeat("get large\r\n", 20))
			for _, size := range []int{0, 100, 5000, 1, 20 << 10, 100, 300 << 10, 2 << 20, 1} {
				value := pattern(size, size)
				c.set("k", value)
				if got := c.get("k"); !bytes.Equal(got, value) {
					t.Errorf("%s: %d bytes come back as %d others", addr, size, len(got))
				}
			}
			for range 20 {
				stalled.want(fmt.Sprintf("VALUE large 0 %d\r\n%s\r\nEND\r\n", len(large), large))
			}
		}
	})
}

func TestLargeValueTakesFewRoundTripsBesideStalledClients(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		addr := StartProxy(t, attuneproxy.Options{}, start(t, testConfig(t)).Addrs()[0])
		c, large := dialAddr(t, addr), pattern(1_000_000, 1)
		c.set("large", large)
		c.set("medium", pattern(50_000, 2))
		for range 70 {
			dialAddr(t, addr).send(strings.Repeat("get medium\r\n", 200))
			time.Sleep(100 * time.Millisecond)
		}
		simnet.Of(t).SetDistance(func(_, _ netip.Addr) time.Duration { return time.Millisecond })
		get := func(key string) ([]byte, time.Duration) {
			began := time.Now()
			return c.get(key), time.Since(began)
		}
		_, roundTrip := get("absent")
		got, took := get("large")
		if !bytes.Equal(got, large) || took > 10*roundTrip {
			t.Errorf("%d bytes take %v, and a miss %v", len(got), took, roundTrip)
		}
	})
}

func TestTrunkAdmitsNoClientOnceItsCAIsReplaced(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		pki := newPKI(t)
		n := start(t, pki.config())
		var trusted atomic.Pointer[tls.Config]
		trusted.Store(pki.client(tlsfiles.Names{}))
		l := simnet.Listen(t)
		o := attuneproxy.Options{MaxConns: 100, Memory: 64 << 20, Net: simnet.Loopback(t), Log: zap.NewNop()}
		o.Ports = []attuneproxy.Port{{Listeners: []net.Listener{l}, Controllers: n.Addrs()[:1]}}
		o.Access.TLS = func(string) (*tls.Config, error) { return trusted.Load(), nil }
		p := attuneproxy.New(o)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go p.Serve(ctx)
		earlier := dialAddr(t, l.Addr().String())
		earlier.ask("get k\r\n", "END\r\n")

		trusted.Store(newPKI(t).client(tlsfiles.Names{}))
		time.Sleep(11 * time.Second)
		if err := p.Ready(); err == nil || !strings.Contains(err.Error(), "certificate") {
			t.Errorf("the proxy says %v", err)
		}
		dialAddr(t, l.Addr().String()).ask("get k\r\n", "SERVER_ERROR ")
		earlier.ask("get k\r\n", "END\r\n")

		trusted.Store(pki.client(tlsfiles.Names{}))
		time.Sleep(4 * time.Second)
		if err := p.Ready(); err != nil {
			t.Error(err)
		}
		dialAddr(t, l.Addr().String()).ask("get k\r\n", "END\r\n")
	})
}

func TestLoginOfTheProxyCostsANewClientNoRoundTrip(t *testing.T) {
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := testConfig(t)
		cfg.AuthFile = authFile(t, "app:secret")
		var password atomic.Value
		password.Store("secret")
		o := attuneproxy.Options{Password: func() string { return password.Load().(string) }}
		o.Access.User = "app"
		addr := StartProxy(t, o, start(t, cfg).Addrs()[0])
		time.Sleep(time.Second)
		const distance = 10 * time.Millisecond
		simnet.Of(t).SetDistance(func(_, _ netip.Addr) time.Duration { return distance })
		c := dialAddr(t, addr)
		get := func() time.Duration {
			began := time.Now()
			c.ask("get k\r\n", "END\r\n")
			return time.Since(began)
		}
		if first, second := get(), get(); first > second+distance {
			t.Errorf("the first get takes %v, and the second %v", first, second)
		}

		password.Store("wrong")
		dialAddr(t, addr).ask("get k\r\n", "SERVER_ERROR "+failure.ProxyAlone.Error()+": the controllers refuse the proxy's login\r\n")
	})
}
