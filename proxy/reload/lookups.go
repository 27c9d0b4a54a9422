package reload

import (
	"context"
	"net/netip"
	"slices"
)

// Lookups has the IP addresses of the host names at which a proxy listens. A trial finds them for the new program, whose
// clients would have to wait meanwhile.
type Lookups map[string][]netip.Addr

// Source looks up a host name.
type Source = func(ctx context.Context, host string) ([]netip.Addr, error)

// Before returns a source that asks another one only for the names that all lacks, and adds its answers to all.
func (all *Lookups) Before(other Source) Source {
	return func(ctx context.Context, host string) ([]netip.Addr, error) {
		if ips := (*all)[host]; len(ips) > 0 {
			return slices.Clone(ips), nil
		}
		ips, err := other(ctx, host)
		if *all == nil {
			*all = make(Lookups)
		}
		(*all)[host] = slices.Clone(ips)
		return ips, err
	}
}
