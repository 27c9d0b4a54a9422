package proxy

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/protocol"
	"github.com/attunekv/attune/proxy/sockets"
	"github.com/attunekv/attune/test/simnet"
)

// starvedNet is the network of a proxy whose goroutines wait for the CPU whenever they read from a controller.
type starvedNet struct {
	network.Network
	delay atomic.Int64 // before each read, in nanoseconds
}

func (n *starvedNet) Dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return starvedConn{conn, n}, nil
}

type starvedConn struct {
	net.Conn
	net *starvedNet
}

func (c starvedConn) Read(b []byte) (int, error) {
	time.Sleep(time.Duration(c.net.delay.Load()))
	return c.Conn.Read(b)
}

func (c starvedConn) Peek() (input, ended bool) { return sockets.Peek(c.Conn) }

func TestProxyThatIsBehindWithItsInputBlamesNoController(t *testing.T) {
	for _, delay := range []time.Duration{time.Second, 2 * time.Second} {
		simnet.Test(t, func(t *testing.T) {
			s, starved := &stage{t: t, a: startFake(t, 1), b: startFake(t, 2)}, &starvedNet{Network: simnet.Loopback(t)}
			s.start(func(o *Options) { o.Net = starved }, s.b.addr(), s.a.addr())
			s.announce(protocol.OnceAll)
			u := s.connect()
			u.ask("get k\r\n", "END\r\n")
			starved.delay.Store(int64(delay))
			for range 2 {
				u.ask("get k\r\n", "END\r\n")
				u.ask(set("k"), "STORED\r\n")
			}
			starved.delay.Store(0)
			time.Sleep(delay)
			s.expect(s.b)
			if s.logs.FilterMessage("a controller is not ready").Len() > 0 {
				t.Error(s.logs.All())
			}
		})
	}
}

func TestProxyThatIsBehindWithItsInputAwaitsALogin(t *testing.T) {
	simnet.Test(t, func(t *testing.T) {
		s, starved := &stage{t: t, a: startFake(t, 1), b: startFake(t, 2)}, &starvedNet{Network: simnet.Loopback(t)}
		s.start(func(o *Options) { o.Net, o.Access.User, o.Access.Password = starved, "app", "secret" }, s.b.addr(), s.a.addr())
		s.announce(protocol.OnceAll)
		starved.delay.Store(int64(time.Second))
		time.Sleep(protocol.AnnounceEvery) // the read that was waiting has no delay
		s.connect().ask(set("k"), "STORED\r\n")
		starved.delay.Store(0)
		time.Sleep(time.Second)
		if s.b.timesReceived("set k 0 0 1") > 0 || s.proxy.counts.repeated.Load() > 0 {
			t.Errorf("the set has left its controller: %v", s.logs.All())
		}
	})
}
