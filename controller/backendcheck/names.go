package backendcheck

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/resource/sleep"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// Names are looked up when they change, and every lookUpEvery.
const lookUpEvery = time.Minute

// Names finds server names with several addresses. The zero value is ready for use.
type Names struct{ warnings atomic.Pointer[[]string] }

// Resolver is the part of a net.Resolver that Names needs.
type Resolver interface {
	LookupNetIP(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// Warnings describes each name with several addresses.
func (n *Names) Warnings() []string {
	if all := n.warnings.Load(); all != nil {
		return *all
	}
	return nil
}

// Run checks the names that inUse returns, and logs new warnings, until ctx ends.
func (n *Names) Run(ctx context.Context, log *zap.Logger, r Resolver, inUse func() []string) {
	var checked []string
	var due time.Time
	for ; ctx.Err() == nil; sleep.For(ctx, time.Second) {
		names := slices.Compact(slices.Sorted(slices.Values(inUse())))
		if slices.Equal(names, checked) && time.Now().Before(due) {
			continue
		}
		var warnings []string
		for _, name := range names {
			warning := fmt.Sprintf("the server name %s has several addresses, and only one is used: list each server in backend", name)
			known := slices.Contains(n.Warnings(), warning)
			several, err := severalAddresses(ctx, r, name)
			if several && !known {
				log.Warn(warning)
			}
			if several || (known && err != nil) {
				warnings = append(warnings, warning)
			}
		}
		n.warnings.Store(&warnings)
		checked, due = names, time.Now().Add(lookUpEvery)
	}
}

// severalAddresses reports whether a name seems to stand for several machines. One machine may have an address of each
// family.
func severalAddresses(ctx context.Context, r Resolver, name string) (bool, error) {
	if address.Host(name).IsLocalhost() {
		return false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookup.Timeout)
	defer cancel()
	addrs, err := r.LookupNetIP(ctx, "ip", name)
	ofFamily := make(map[int]netip.Addr)
	for _, addr := range addrs {
		addr = addr.Unmap()
		if other, ok := ofFamily[addr.BitLen()]; ok && other != addr {
			return true, nil
		}
		ofFamily[addr.BitLen()] = addr
	}
	return false, err
}
