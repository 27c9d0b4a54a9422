package cluster

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/transport/address"
)

// resolve returns all addresses of the seeds without those of this controller, and whether a
// name does not resolve at present.
func (d *discovery) resolve() (addrs map[string]reason, unresolved bool) {
	addrs = make(map[string]reason)
	var mu sync.Mutex
	var wg sync.WaitGroup
	ctx, cancel := context.WithTimeout(d.life.ctx, resolveTimeout)
	defer cancel()
	for _, seed := range d.self.o.seeds() {
		wg.Go(func() {
			found, err := d.lookup(ctx, seed)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				unresolved = true
				if d.life.ctx.Err() == nil {
					d.self.warnings.warn(seed, "cannot resolve an address to join", zap.Error(err))
				}
			}
			for _, a := range found {
				isSelf, why := d.isSelf(a), reasonFor(a, found)
				if isSelf || why == forPool {
					d.seeds.leadHere.Store(true)
				}
				if !isSelf {
					addrs[a] = max(addrs[a], why)
				}
			}
		})
	}
	wg.Wait()
	return addrs, unresolved
}

// lookup returns the addresses of one seed, as ip:port. The default port is the gossip port
// of this controller.
func (d *discovery) lookup(ctx context.Context, seed string) ([]string, error) {
	own := address.Of(d.self.advertised.Load().gossip)
	at, err := address.ParseWithDefault(seed, own.Port())
	if err != nil {
		return nil, err
	}
	ips, err := d.self.names.IPs(ctx, string(at.Host()))
	if err != nil {
		return nil, err
	}
	var addrs []string
	for _, ip := range ips {
		addrs = append(addrs, at.WithHost(address.Host(canonical(ip))).String())
	}
	return addrs, nil
}

// isSelf reports whether addr is a gossip address of this controller: the announced one, or its gossip port on an IP
// address on which it listens. Another address of the loopback network may belong to another controller.
func (d *discovery) isSelf(addr string) bool {
	if addr == d.self.advertised.Load().gossip {
		return true
	}
	a, err := netip.ParseAddrPort(addr)
	if err != nil || int(a.Port()) != d.bound.Port {
		return false
	}
	ip := net.IP(a.Addr().AsSlice())
	if d.bound.IP.IsUnspecified() {
		return ip.IsLoopback() || isLocal(ip)
	}
	// The name localhost mostly has two addresses, only one of which has a listener.
	return ip.Equal(d.bound.IP) || (localhost(ip) && localhost(d.bound.IP))
}

// localhost reports whether ip is one of the addresses that the name localhost resolves to.
func localhost(ip net.IP) bool { return ip.Equal(net.IPv6loopback) || ip.Equal(net.IPv4(127, 0, 0, 1)) }

// isLocal reports whether ip is an address of this machine.
func isLocal(ip net.IP) bool {
	local, _ := net.InterfaceAddrs()
	return slices.ContainsFunc(local, func(l net.Addr) bool {
		n, ok := l.(*net.IPNet)
		return ok && n.IP.Equal(ip)
	})
}

// canonical formats an address as memberlist does, so that they can be compared.
func canonical(ip netip.Addr) string { return net.IP(ip.Unmap().AsSlice()).String() }
