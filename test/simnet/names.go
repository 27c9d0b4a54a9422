package simnet

import (
	"context"
	"net"
	"net/netip"
)

// SetNames sets the name server. Its response may depend on the host that asks, as with search domains.
func (n *Net) SetNames(lookup func(asker netip.Addr, name string) []netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.names = lookup
}

// LookupIP asks the name server of [Net.SetNames] or, without one, the resolver of the process.
func (h *Host) LookupIP(ctx context.Context, host string) ([]netip.Addr, error) {
	h.net.mu.Lock()
	lookup := h.net.names
	h.net.mu.Unlock()
	if lookup == nil || net.ParseIP(host) != nil {
		return net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	}
	found := lookup(h.ip, host)
	if len(found) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return found, nil
}
