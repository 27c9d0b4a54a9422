// Package serveraddr connects to a cache server by its name, so that all connections reach the same server.
//
// A name may have several addresses, and DNS returns them in any order. If they belong to different servers, a value
// that is written on one connection would be missing on another.
package serveraddr

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// leastStay is how long new connections keep an address that the name no longer has. Otherwise, if each lookup returns
// another address of a load balancer, each new connection would make all others outdated.
const leastStay = 5 * time.Second

// Dialer connects to one server. It keeps using an address while the name has it and it accepts connections. Otherwise
// it tries the addresses in the resolver's order, as other programs do. The zero value is ready for use, and
// the methods may be called concurrently. Its owner calls Close.
type Dialer struct {
	Names lookup.Resolver

	inUse    atomic.Pointer[choice] // nil before the first connection, and if the host is no name
	rejected atomic.Pointer[choice] // see Reject
}

// choice is an address, and the time at which it came into use.
type choice struct {
	ip    netip.Addr
	since time.Time
}

// DialContext is [net.Dialer.DialContext]. All calls must have the same addr. If the name cannot be looked up, the address
// in use stays valid. If no address accepts the connection, the error is that of the first.
//
// The connection may have another address than earlier ones. The caller must stop using those: see [Dialer.Outdated].
func (d *Dialer) DialContext(ctx context.Context, network, addr string) (net.Conn, error) {
	server, _ := address.ParseTCP(addr) // dialing reports an invalid one
	if network != "tcp" || !server.Host().IsName() {
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	before := d.inUse.Load()
	all, err := d.candidates(ctx, string(server.Host()), before)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	var first error
	for i, ip := range all {
		var dialer net.Dialer
		if deadline, ok := ctx.Deadline(); ok && i < len(all)-1 {
			dialer.Timeout = time.Until(deadline) / 2 // a silent address must leave time for the others
		}
		nc, err := dialer.DialContext(ctx, network, server.WithIP(ip).Target())
		if err != nil {
			first = cmp.Or(first, err)
			continue
		}
		if d.use(ip, before) {
			return nc, nil
		}
		_ = nc.Close() // nothing was sent
		return d.DialContext(ctx, network, addr)
	}
	return nil, first
}

// use makes ip the address in use instead of before. It reports false if a concurrent call has chosen another address.
func (d *Dialer) use(ip netip.Addr, before *choice) bool {
	if before == nil || before.ip != ip {
		d.inUse.CompareAndSwap(before, &choice{ip, time.Now()})
	}
	if d.inUse.Load().ip != ip {
		return false
	}
	d.rejected.Store(nil)
	return true
}

// candidates returns the addresses of a name in the order in which to try them. inUse may be nil.
func (d *Dialer) candidates(ctx context.Context, host string, inUse *choice) ([]netip.Addr, error) {
	if inUse == nil {
		return d.Names.IPs(ctx, host)
	}
	all, err := d.Names.Update(ctx, host, []netip.Addr{inUse.ip})
	rejected := d.rejected.Load() == inUse
	at := slices.Index(all, inUse.ip)
	recent := time.Since(inUse.since) < leastStay
	switch {
	case at >= 0 && rejected:
		slices.SortFunc(all, netip.Addr.Compare) // in a fixed order, repeated rejections reach each address
		next := slices.Index(all, inUse.ip) + 1
		return slices.Concat(all[next:], all[:next]), nil
	case at >= 0:
		return slices.Concat(all[at:at+1], all[:at], all[at+1:]), nil
	case err != nil, recent && !rejected:
		return slices.Insert(all, 0, inUse.ip), nil
	}
	return all, nil
}

// Close ends a running lookup. Connections stay open.
func (d *Dialer) Close() { d.Names.Close() }

// UsesName reports whether the Dialer has connected to a name.
func (d *Dialer) UsesName() bool { return d.inUse.Load() != nil }

// Refresh looks the name of addr up. If it no longer has the address in use, the existing connections become outdated. A
// lookup that fails changes nothing.
func (d *Dialer) Refresh(ctx context.Context, addr string) {
	inUse := d.inUse.Load()
	server, err := address.ParseTCP(addr)
	if inUse == nil || err != nil {
		return
	}
	all, _ := d.Names.Update(ctx, string(server.Host()), []netip.Addr{inUse.ip})
	if len(all) > 0 && !slices.Contains(all, inUse.ip) {
		d.inUse.CompareAndSwap(inUse, &choice{all[0], time.Now()})
	}
}

// Reject makes the next connection try the other addresses of the name first, because the server at the address in use
// is not the right one.
func (d *Dialer) Reject() { d.rejected.Store(d.inUse.Load()) }

// Outdated reports whether the remote address of a connection is no longer the one in use.
func (d *Dialer) Outdated(remote net.Addr) bool {
	inUse := d.inUse.Load()
	tcp, ok := remote.(*net.TCPAddr)
	if inUse == nil || !ok || inUse.ip.IsUnspecified() { // the system connects to this machine instead of 0.0.0.0
		return false
	}
	return tcp.AddrPort().Addr().Unmap().WithZone("") != inUse.ip.WithZone("")
}
