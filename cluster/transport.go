package cluster

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/transport/network"
)

// transport is memberlist's own transport, except that faults apply to it, and that its dials
// and connections end with the cluster: a peer that does not respond must not block Close.
type transport struct {
	network.GossipTransport
	net     network.Network
	faults  *faults
	ctx     context.Context         // ends with the cluster
	packets chan *memberlist.Packet // filled by filter
	streams chan net.Conn           // filled by filter
	down    chan struct{}           // closed by closeDown

	closeDown func()
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)

func newTransport(life *lifetime, faults *faults, n network.Network, inner network.GossipTransport) *transport {
	t := &transport{
		GossipTransport: inner, net: n, faults: faults, ctx: life.ctx,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), down: make(chan struct{}),
	}
	t.closeDown = sync.OnceFunc(func() { close(t.down) })
	life.wg.Go(t.filter)
	return t
}

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(a memberlist.Address, timeout time.Duration) (net.Conn, error) {
	if t.faults.gossipLost(a.Addr, false) {
		return nil, errFault
	}
	conn, err := dialWithin(t.ctx, t.net, a.Addr, timeout)
	if err != nil {
		return nil, err
	}
	return &ctxConn{Conn: conn, stop: context.AfterFunc(t.ctx, func() { conn.Close() })}, nil
}

// ctxConn is a connection that is closed when a context ends. stop cancels that.
type ctxConn struct {
	net.Conn
	stop func() bool
}

func (b *ctxConn) Close() error {
	b.stop()
	return b.Conn.Close()
}

// filter passes on received gossip that faults do not drop. It reads from memberlist's
// transport until that is shut down, as the shutdown waits for a reader.
func (t *transport) filter() {
	for {
		select {
		case p := <-t.GossipTransport.PacketCh():
			if t.faults.gossipLost(p.From.String(), false) {
				continue
			}
			select {
			case t.packets <- p:
			case <-t.ctx.Done():
			}
		case conn := <-t.GossipTransport.StreamCh():
			if t.faults.gossipLost(conn.RemoteAddr().String(), true) {
				conn.Close()
				continue
			}
			select {
			case t.streams <- conn:
			case <-t.ctx.Done():
				conn.Close()
			}
		case <-t.down:
			return
		}
	}
}

// Shutdown stops listening. It may be called repeatedly.
func (t *transport) Shutdown() error {
	defer t.closeDown()
	return t.GossipTransport.Shutdown()
}

func (t *transport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *transport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *transport) WriteTo(b []byte, addr string) (time.Time, error) {
	return t.WriteToAddress(b, memberlist.Address{Addr: addr})
}

func (t *transport) WriteToAddress(b []byte, a memberlist.Address) (time.Time, error) {
	if t.faults.gossipLost(a.Addr, false) {
		return time.Now(), nil // as if the network had dropped it
	}
	return t.GossipTransport.WriteToAddress(b, a)
}
