package simnet

import (
	"context"
	"net"
	"net/netip"
	"runtime/debug"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/test/attunetest"
)

// loopbacks has the Host at 127.0.0.1 of each test that runs in a bubble, by its testing.TB.
var loopbacks sync.Map

// Test runs a test in simulated time, with a Net of its own. The functions that take its t then use the host at
// 127.0.0.1 of that Net. For any other t they use the operating system, so one helper serves tests of both kinds.
//
// The clock advances only while all goroutines wait. So a loop must sleep or use the network, and no goroutine may
// wait for a mutex whose holder does. A bubble has no subtests.
func Test(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		// A bubble begins in 2000, before the epoch of index entries. It must not pass the real date, which files
		// have: a data directory would seem to be from before the machine was booted.
		time.Sleep(time.Until(time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)))
		host := New(0).Server(netip.AddrFrom4([4]byte{127, 0, 0, 1}))
		loopbacks.Store(t, host)
		// Tickers would keep a test that hangs running for ever.
		hung := time.AfterFunc(15*time.Minute, func() {
			debug.SetTraceback("all")
			panic(t.Name() + " does not end; -v shows whether it has failed before")
		})
		t.Cleanup(func() {
			hung.Stop()
			time.Sleep(time.Minute) // for the timers of memberlist; a goroutine that is left then fails the test
			loopbacks.Delete(t)
		})
		test(t)
	})
}

// Run is [Test] in a subtest.
func Run(t *testing.T, name string, test func(t *testing.T)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { Test(t, test) })
}

// Loopback returns the host of a test, for the options of a controller. It is nil in real time.
func Loopback(t testing.TB) network.Network {
	host, _ := loopbacks.Load(t)
	n, _ := host.(network.Network)
	return n
}

// Of returns the Net of a test in simulated time, for further hosts and for faults.
func Of(t testing.TB) *Net { return Loopback(t).(*Host).net }

// FreeAddr returns an unused loopback address, a different one each time.
func FreeAddr(t testing.TB) string {
	t.Helper()
	if Loopback(t) == nil {
		return attunetest.FreeAddr(t)
	}
	l := Listen(t)
	defer l.Close()
	return l.Addr().String()
}

// Listen accepts streams at an unused loopback address until the test ends.
func Listen(t testing.TB) net.Listener {
	t.Helper()
	listen := func(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }
	if host := Loopback(t); host != nil {
		listen = host.Listen
	}
	l, err := listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// Dialer returns the function with which the clients of a test connect.
func Dialer(t testing.TB) network.DialFunc { return network.Dialer(Loopback(t)) }

// Dial connects to host:port until the test ends.
func Dial(t testing.TB, addr string) net.Conn {
	t.Helper()
	c, err := Dialer(t)(context.Background(), "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}
