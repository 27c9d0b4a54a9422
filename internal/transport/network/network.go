// Package network is the interface through which a controller opens its sockets.
package network

import (
	"context"
	"log"
	"net"
	"net/netip"

	"github.com/hashicorp/memberlist"

	"github.com/attunekv/attune/internal/transport/lookup"
)

// Network opens the sockets of a controller. A simulation substitutes its own for the network of the operating system.
type Network interface {
	// Listen accepts streams at host:port.
	Listen(addr string) (net.Listener, error)
	// Dial opens a stream to host:port. ctx bounds only the attempt.
	Dial(ctx context.Context, addr string) (net.Conn, error)
	// ListenGossip receives packets and accepts streams at one port; port 0 means any free port.
	ListenGossip(host string, port int, logger *log.Logger) (GossipTransport, error)
	// LookupIP returns the addresses of a host, which is a name or an address.
	LookupIP(ctx context.Context, host string) ([]netip.Addr, error)
}

// GossipTransport is the part of [memberlist.NetTransport] that package cluster uses. Its methods that dial are never
// called.
type GossipTransport interface {
	memberlist.NodeAwareTransport
	GetAutoBindPort() int
}

// DialFunc has the signature of [net.Dialer.DialContext].
type DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// Dialer returns the function that opens streams on n or, if n is nil, on the network of the operating system.
func Dialer(n Network) DialFunc {
	if n == nil {
		return lookup.Dial
	}
	return func(ctx context.Context, _, addr string) (net.Conn, error) { return n.Dial(ctx, addr) }
}
