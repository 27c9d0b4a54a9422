package lookup

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"time"
)

// Update is [Resolver.IPs] for a caller that uses the addresses inUse of the host, and will give up those that the result lacks.
//
// A lookup asks for IPv4 and for IPv6, and succeeds even if one of these questions fails. So if the answer has no address of a
// family in use, Update asks for that family alone. Its addresses stay until the name servers confirm that the name has none.
func (r *Resolver) Update(ctx context.Context, host string, inUse []netip.Addr) ([]netip.Addr, error) {
	all, err := r.IPs(ctx, host)
	if err != nil || r.Source != nil {
		return all, err
	}
	if deadline, ok := ctx.Deadline(); ok { // a question that hangs must leave the caller time to connect
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	for _, family := range []string{"ip4", "ip6"} {
		used := ofFamily(inUse, family)
		if len(used) == 0 || len(ofFamily(all, family)) > 0 {
			continue
		}
		found, err := r.ask(ctx, question{family, host})
		if failure, ok := errors.AsType[*net.DNSError](err); ok && !failure.IsNotFound {
			found = used
		}
		all = append(all, ofFamily(found, family)...)
	}
	return all, nil
}

// ofFamily returns those of ips that belong to ip4 or ip6.
func ofFamily(ips []netip.Addr, family string) []netip.Addr {
	return slices.DeleteFunc(slices.Clone(ips), func(ip netip.Addr) bool { return ip.Is4() != (family == "ip4") })
}
