package lookup

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"sync"
	"time"

	"github.com/attunekv/attune/internal/transport/address"
)

// fallbackDelay is how long an address may be silent before the next one is tried as well, as in [net.Dialer].
const fallbackDelay = 300 * time.Millisecond

// Dial is [Resolver.DialContext] for a caller without a Resolver.
func Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return shared.DialContext(ctx, network, addr)
}

// DialContext is [net.Dialer.DialContext], with the addresses from [Resolver.IPs].
func (r *Resolver) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	if network != "tcp" {
		return dial(ctx, addr)
	}
	return r.DialWith(ctx, dial, addr)
}

// DialWith connects to host:port over TCP. It resolves the host, and calls dial for its addresses.
func (r *Resolver) DialWith(ctx context.Context, dial func(ctx context.Context, addr string) (net.Conn, error), addr string) (net.Conn, error) {
	to, _ := address.ParseTCP(addr) // dial reports an invalid one
	if !to.Host().IsName() {
		return dial(ctx, addr)
	}
	ips, err := r.IPs(ctx, string(to.Host()))
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	return dialAny(ctx, ips, func(ctx context.Context, ip netip.Addr) (net.Conn, error) {
		return dial(ctx, to.WithIP(ip).Target())
	})
}

// dialAny dials addresses in their order, and returns the first connection. If there is none, the error is that of the
// first address.
func dialAny(ctx context.Context, ips []netip.Addr, dial func(context.Context, netip.Addr) (net.Conn, error)) (net.Conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	conns, errs := make([]net.Conn, len(ips)), make([]error, len(ips))
	var wait sync.WaitGroup
	for i, ip := range ips {
		ended := make(chan struct{})
		wait.Go(func() {
			defer close(ended)
			conns[i], errs[i] = dial(ctx, ip)
			if errs[i] == nil {
				cancel()
			}
		})
		select {
		case <-ended:
		case <-ctx.Done():
		case <-time.After(fallbackDelay):
		}
		if ctx.Err() != nil {
			break
		}
	}
	wait.Wait()
	var first net.Conn
	for _, nc := range conns {
		if first == nil {
			first = nc
		} else if nc != nil {
			_ = nc.Close() // nothing was sent
		}
	}
	if first == nil {
		return nil, cmp.Or(errs...)
	}
	return first, nil
}
