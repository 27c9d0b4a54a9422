package lookup

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"syscall"

	"github.com/attunekv/attune/internal/transport/address"
)

// ListenAddrs returns the addresses at which a server listens for host:port. As in memcached, a name stands for all of its IP
// addresses that this machine has, because clients of localhost may connect to ::1 or to 127.0.0.1. IPv4 comes first, as more
// clients have it.
//
// The result is addr itself if that has no name, or a name without such an address. Listening there reports the cause.
func ListenAddrs(ctx context.Context, source Source, addr string) (all []string) {
	at := address.Of(addr)
	if !at.Host().IsName() {
		return []string{addr}
	}
	ips, _ := source(ctx, string(at.Host()))
	ips = slices.DeleteFunc(ips, isUnavailable)
	if len(ips) == 0 {
		return []string{addr}
	}
	slices.SortStableFunc(ips, func(a, b netip.Addr) int { return cmp.Compare(a.BitLen(), b.BitLen()) })
	for _, ip := range ips {
		all = append(all, at.WithIP(ip).Target())
	}
	return all
}

// ListenAddr returns the address to give to package net for a server with a single listener at addr. That is addr itself, except
// for localhost, which package net would look up.
func ListenAddr(addr string) string {
	if at := address.Of(addr); at.Host().IsLocalhost() {
		return at.WithIP(loopback4).Target()
	}
	return addr
}

// isUnavailable reports whether this machine lacks an IP address, such as ::1 without IPv6.
func isUnavailable(ip netip.Addr) bool {
	l, err := net.Listen("tcp", net.JoinHostPort(ip.String(), "0"))
	if err == nil {
		l.Close()
	}
	return errors.Is(err, syscall.EADDRNOTAVAIL) || errors.Is(err, syscall.EAFNOSUPPORT)
}
