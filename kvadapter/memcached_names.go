package kvadapter

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"
)

// lookUpEvery is the interval between DNS lookups of a server's name while the server is in use.
const lookUpEvery = 5 * time.Second

// errMoved ends a connection before its next request.
var errMoved = errors.New("the server's name has another address")

// memcachedNames detects that a server's name resolves to a new address while the old one still
// responds. Each connection is then replaced before its next request. If a lookup fails, the old
// addresses stay valid.
type memcachedNames struct {
	resolver *net.Resolver // nil: the system's
	dial     dialFunc      // see Dial; if set, no name is looked up
	next     atomic.Int64  // next lookup, unix nanoseconds
	looking  atomic.Bool
	addrs    atomic.Pointer[[]netip.Addr] // sorted; nil before the first answer
	last     atomic.Pointer[string]       // address and port of the newest connection
}

// lookUp starts a DNS lookup if one is due.
func (s *memcachedServer) lookUp(now time.Time) {
	n := &s.names
	next := n.next.Load()
	if now.UnixNano() < next || !n.next.CompareAndSwap(next, now.Add(lookUpEvery).UnixNano()) || next == 0 {
		return
	}
	host, _, err := net.SplitHostPort(s.addr)
	if err != nil || n.dial != nil { // a Unix socket, or another network
		return
	}
	if _, err := netip.ParseAddr(host); err == nil {
		return
	}
	s.tasks.run(&n.looking, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, lookUpEvery)
		defer cancel()
		addrs, err := n.resolver.LookupNetIP(ctx, "ip", host)
		if err != nil || len(addrs) == 0 {
			return
		}
		for i := range addrs {
			addrs[i] = addrs[i].Unmap().WithZone("")
		}
		slices.SortFunc(addrs, netip.Addr.Compare)
		if old := n.addrs.Load(); old == nil || !slices.Equal(*old, addrs) {
			n.addrs.Store(&addrs)
		}
	})
}

// moved reports whether the name no longer resolves to the remote address of a connection. It keeps the last
// result that had this address in known.
func (n *memcachedNames) moved(remote net.Addr, known **[]netip.Addr) bool {
	addrs := n.addrs.Load()
	if addrs == *known {
		return false
	}
	if tcp, ok := remote.(*net.TCPAddr); ok {
		if _, has := slices.BinarySearchFunc(*addrs, tcp.AddrPort().Addr().Unmap().WithZone(""), netip.Addr.Compare); !has {
			return true
		}
	}
	*known = addrs
	return false
}
