package sharding

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/consistency/keyspace"
	"github.com/attunekv/attune/consistency/placement"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/report/status"
	"github.com/attunekv/attune/internal/servers/clienthash"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

const (
	// resolveEvery is how long the IP addresses of a host name are cached, and resolveTimeout is how long the planner
	// waits for a lookup.
	resolveEvery   = 30 * time.Second
	resolveTimeout = time.Second
)

// clientAddrs returns the addresses of the setting listen as clients write them. peer is the advertised peer address.
func clientAddrs(listen []string, peer string) (addrs []string) {
	for _, at := range listen {
		addrs = append(addrs, members.Reachable(config.ListenAddress(at).Target(), peer))
	}
	return addrs
}

// listeners maps the name of each controller to its client addresses. A controller that does not respond has no
// addresses.
type listeners map[string][]string

// only returns the name of the only controller for which matches returns true. It returns "" if there is no such
// controller, or more than one.
func (all listeners) only(matches func(name string, addrs []string) bool) (found string) {
	for name, addrs := range all {
		switch {
		case !matches(name, addrs):
		case found != "":
			return ""
		default:
			found = name
		}
	}
	return found
}

// matcher finds the controllers that the servers of a list stand for. It is safe for concurrent use.
type matcher struct {
	lookUp lookup.Source

	mu    sync.Mutex
	hosts map[string]resolved // guarded by mu
}

// resolved is the cached result of a DNS lookup.
type resolved struct {
	ips []netip.Addr
	at  time.Time
}

func newMatcher(lookUp lookup.Source) *matcher {
	return &matcher{lookUp: lookUp, hosts: make(map[string]resolved)}
}

// setServers sets the field Servers of each controller in cs, from the server lists of all keyspaces in t.
func (m *matcher) setServers(ctx context.Context, t keyspace.Table, cs []placement.Controller, reports map[uint64]status.Report) {
	all := make(listeners)
	for _, c := range cs {
		all[c.Name] = reports[c.ID].Listen
	}
	done := map[string]bool{"": true} // keyspaces mostly have the same list, or none
	for _, k := range t {
		if done[k.ClientHashing.String()] {
			continue
		}
		done[k.ClientHashing.String()] = true
		for n, name := range m.match(ctx, k.ClientHashing.Servers, all) {
			if i := slices.IndexFunc(cs, func(c placement.Controller) bool { return c.Name == name }); i >= 0 {
				cs[i].Servers = append(cs[i].Servers, k.ClientHashing.Servers[n])
			}
		}
	}
}

// match returns the name of the controller behind each server, or "" for a server that matches no controller. It
// compares the address as it is written, then the name, then the IP addresses of the host names. The first comparison
// that matches exactly one controller decides.
func (m *matcher) match(ctx context.Context, servers []clienthash.Server, all listeners) []string {
	names := make([]string, len(servers))
	var unmatched []string
	for i, s := range servers {
		names[i] = all.only(func(_ string, addrs []string) bool { return slices.Contains(addrs, s.Addr) })
		if names[i] == "" {
			names[i] = all.only(func(name string, _ []string) bool { return isOnlyServerNamed(servers, i, name) })
		}
		if names[i] == "" {
			unmatched = append(unmatched, s.Addr)
		}
	}
	if len(unmatched) == 0 {
		return names
	}
	endpoints := m.resolve(ctx, append(unmatched, slices.Concat(slices.Collect(maps.Values(all))...)...))
	for i, s := range servers {
		reaches := func(addr string) bool {
			return slices.ContainsFunc(endpoints[addr], func(e string) bool { return slices.Contains(endpoints[s.Addr], e) })
		}
		if names[i] == "" {
			names[i] = all.only(func(_ string, addrs []string) bool { return slices.ContainsFunc(addrs, reaches) })
		}
	}
	return names
}

// isOnlyServerNamed reports whether server i is the only server of the list that matches name.
func isOnlyServerNamed(servers []clienthash.Server, i int, name string) bool {
	called := func(s clienthash.Server) bool {
		at, _ := address.ParseTCP(s.Addr) // a socket has no host
		host := string(at.Host())
		firstLabel, _, _ := strings.Cut(host, ".")
		isShortName := name == firstLabel && !at.Host().IsIP()
		return name == s.Name || name == s.Addr || name == host || isShortName
	}
	return called(servers[i]) && !slices.ContainsFunc(servers[:i], called) && !slices.ContainsFunc(servers[i+1:], called)
}

// resolve maps each host:port in addrs to a list of IP:port, with one element for each IP address of the host.
func (m *matcher) resolve(ctx context.Context, addrs []string) map[string][]string {
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	found := make([][]string, len(addrs))
	var resolving sync.WaitGroup
	for i, addr := range addrs {
		at, err := address.ParseTCP(addr)
		if err != nil {
			continue // a Unix socket
		}
		resolving.Go(func() {
			for _, ip := range m.ipsOf(ctx, string(at.Host())) {
				found[i] = append(found[i], at.WithIP(ip).Target())
			}
		})
	}
	resolving.Wait()
	endpoints := make(map[string][]string)
	for i, addr := range addrs {
		endpoints[addr] = found[i]
	}
	return endpoints
}

// ipsOf returns the IP addresses of a host. If a lookup fails it keeps the previous addresses, so that a DNS outage
// moves no replica.
func (m *matcher) ipsOf(ctx context.Context, host string) []netip.Addr {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	m.mu.Lock()
	last := m.hosts[host]
	m.mu.Unlock()
	if time.Since(last.at) < resolveEvery {
		return last.ips
	}
	if ips, err := m.lookUp(ctx, host); err == nil {
		last.ips = ips
	} else if ctx.Err() != nil {
		return last.ips // the lookup continues, and the next call may get its result
	}
	last.at = time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	// Drop the hosts that are no longer in any list.
	maps.DeleteFunc(m.hosts, func(_ string, r resolved) bool { return time.Since(r.at) > 10*resolveEvery })
	m.hosts[host] = last
	return last.ips
}
