package settings

import (
	"net"
	"net/netip"
	"strings"
)

// TLSPrefix returns the prefix of an address at which clients speak TLS; "" for others.
func TLSPrefix(addr string) string {
	for _, prefix := range []string{"tls:", "btls:", "mtls:"} {
		if strings.HasPrefix(addr, prefix) {
			return prefix
		}
	}
	return ""
}

// IsIP reports whether a host is an IP address, and not a name.
func IsIP(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

// IsWildcard reports whether a host means all addresses of the machine.
func IsWildcard(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.IsUnspecified())
}

// IsLocal reports whether connections to an address stay within this machine.
func IsLocal(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip, err := netip.ParseAddr(host)
	loopback := err == nil && ip.IsLoopback()
	return host == "unix" || host == "localhost" || loopback
}
