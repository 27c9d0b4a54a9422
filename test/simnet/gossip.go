package simnet

import (
	"bytes"
	"errors"
	"log"
	"net"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/transport/network"
)

// gossip is a port for memberlist.
type gossip struct {
	*listener
	packets chan *memberlist.Packet
}

var errDial = errors.New("package cluster dials with Host.Dial")

// ListenGossip receives packets and accepts streams at a port.
func (h *Host) ListenGossip(_ string, port int, _ *log.Logger) (network.GossipTransport, error) {
	l, err := h.listen(uint16(port))
	if err != nil {
		return nil, err
	}
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	l.gossip = &gossip{l, make(chan *memberlist.Packet, backlog)}
	return l.gossip, nil
}

// DelayPackets adds a delay to the packets that the process sends from now on. Its streams are not affected.
func (h *Host) DelayPackets(delay time.Duration) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.packetDelay = delay
}

func (g *gossip) GetAutoBindPort() int                { return int(g.addr.Port()) }
func (g *gossip) PacketCh() <-chan *memberlist.Packet { return g.packets }
func (g *gossip) StreamCh() <-chan net.Conn           { return g.accepted }
func (g *gossip) Shutdown() error                     { return g.Close() }

func (g *gossip) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return g.addr.Addr().AsSlice(), int(g.addr.Port()), nil
}

func (g *gossip) DialTimeout(string, time.Duration) (net.Conn, error) { return nil, errDial }

func (g *gossip) DialAddressTimeout(memberlist.Address, time.Duration) (net.Conn, error) {
	return nil, errDial
}

func (g *gossip) WriteToAddress(b []byte, to memberlist.Address) (time.Time, error) {
	return g.WriteTo(b, to.Addr)
}

func (g *gossip) WriteTo(b []byte, addr string) (time.Time, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return time.Time{}, err
	}
	from, n := g.host, g.host.net
	n.mu.Lock()
	defer n.mu.Unlock()
	far := n.hosts[to.Addr()]
	if far == nil || from.killed || !n.passesLocked(from, far) || n.losesLocked(from, far) {
		return time.Now(), nil
	}
	n.recordLocked(b)
	packet := &memberlist.Packet{Buf: bytes.Clone(b), From: net.UDPAddrFromAddrPort(g.addr)}
	time.AfterFunc(n.delayLocked(from, far)+from.packetDelay, func() { far.deliver(to.Port(), packet) })
	return time.Now(), nil
}

func (h *Host) deliver(port uint16, packet *memberlist.Packet) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	l := h.listeners[port]
	if h.killed || l == nil || l.gossip == nil {
		return
	}
	packet.Timestamp = time.Now()
	select {
	case l.gossip.packets <- packet:
	default:
	}
}
