package cluster

import (
	"context"
	"log"
	"net"
	"time"

	"github.com/hashicorp/memberlist"
)

// Network opens the sockets of a controller. A simulation substitutes its own for the network of the operating system.
type Network interface {
	// Listen accepts streams at host:port.
	Listen(addr string) (net.Listener, error)
	// Dial opens a stream to host:port. ctx bounds only the attempt.
	Dial(ctx context.Context, addr string) (net.Conn, error)
	// ListenGossip receives packets and accepts streams at one port; port 0 means any free port.
	ListenGossip(host string, port int, logger *log.Logger) (GossipTransport, error)
}

// GossipTransport is the part of [memberlist.NetTransport] that this package uses. Its methods that dial are never
// called.
type GossipTransport interface {
	memberlist.NodeAwareTransport
	GetAutoBindPort() int
}

// systemNetwork is the network of the operating system.
type systemNetwork struct{}

func (systemNetwork) Listen(addr string) (net.Listener, error) { return net.Listen("tcp", addr) }

func (systemNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	return dialer.DialContext(ctx, "tcp", addr)
}

// ListenGossip tries several times with port 0: the kernel picks a TCP port, which may be in use for UDP.
func (systemNetwork) ListenGossip(host string, port int, logger *log.Logger) (GossipTransport, error) {
	conf := &memberlist.NetTransportConfig{BindAddrs: []string{host}, BindPort: port, Logger: logger}
	for attempt := 1; ; attempt++ {
		t, err := memberlist.NewNetTransport(conf)
		if err == nil {
			return t, nil
		}
		if port != 0 || attempt == 10 {
			return nil, err
		}
	}
}

// dialWithin opens a stream, and gives up after timeout.
func dialWithin(ctx context.Context, n Network, addr string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return n.Dial(ctx, addr)
}
