package memcached

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
)

// This file handles --join of `attune memcached`.

// hostLookup has the signature of net.LookupHost.
type hostLookup func(name string) ([]string, error)

// joinAsMemcached fills in the settings with which controllers on several machines form a cluster from the same
// command line. The controllers differ only in their listen address or their host name.
func joinAsMemcached(run map[string]string, listen []string, lookup hostLookup, machine []netip.Addr) (err error) {
	if err := settings.CheckSeeds(run["join"]); err != nil {
		return fmt.Errorf("--join: %w", err)
	}
	seeds := settings.List(run["join"])
	for i, seed := range seeds {
		if _, _, err := net.SplitHostPort(seed); err != nil {
			seeds[i] = net.JoinHostPort(strings.Trim(seed, "[]"), "7946")
		}
	}
	run["join"] = strings.Join(seeds, ",")
	addr := listen[0]
	// The name, which the data directory records, follows from the address. So the first one stays if it can work.
	gossipsOnLoopback := run["gossip"] == "" && onlyLoopback(lookup.ips(addr))
	if gossipsOnLoopback && !joinsOnThisMachine(run, listen, lookup, machine) {
		addr, err = reachableAddr(listen, seeds, lookup)
		if err != nil {
			return err
		}
		listenFirst(run, addr)
	}
	host, port, _ := net.SplitHostPort(addr[len(settings.TLSPrefix(addr)):])
	name := host
	if name == "0.0.0.0" || name == "::" || name == "" {
		name, _ = os.Hostname()
	}
	for key, value := range map[string]string{
		"name": name + "-" + port, "expect": strconv.Itoa(len(seeds)),
		"peer": net.JoinHostPort(host, "7400"), "gossip": net.JoinHostPort(host, "7946"),
	} {
		if run[key] == "" {
			run[key] = value
		}
	}
	return nil
}

// listenFirst moves addr to the front of the setting listen, as other machines are told the first address.
func listenFirst(run map[string]string, addr string) {
	all := settings.List(run["listen"])
	if i := slices.Index(all, addr); i > 0 { // with -s it is not among them
		run["listen"] = addr + "," + strings.Join(slices.Delete(all, i, i+1), ",")
	}
}

// joinsOnThisMachine reports whether a controller that gossips on loopback can form a cluster with its seeds.
func joinsOnThisMachine(run map[string]string, listen []string, lookup hostLookup, machine []netip.Addr) bool {
	var own []netip.Addr
	for _, addr := range listen {
		own = append(own, lookup.ips(addr)...)
	}
	ofNeighbour := func(ip netip.Addr) bool { return slices.Contains(machine, ip) && !slices.Contains(own, ip) }
	seeds := settings.List(run["join"])
	near := 0
	for _, seed := range seeds {
		host, _, _ := net.SplitHostPort(seed)
		if ip := net.ParseIP(host); host == "localhost" || ip.IsLoopback() || ip.IsUnspecified() {
			return true
		}
		// One such seed proves nothing, as Debian resolves the name of every machine to loopback there.
		if ips := lookup.ips(seed); slices.ContainsFunc(ips, netip.Addr.IsLoopback) || slices.ContainsFunc(ips, ofNeighbour) {
			near++
		}
	}
	expect, _ := strconv.Atoi(run["expect"]) // it is validated later
	return near == len(seeds) || (expect > 0 && near >= expect)
}

// machineIPs returns the addresses of this machine's interfaces, or none if they cannot be listed.
func machineIPs() (all []netip.Addr) {
	addrs, _ := net.InterfaceAddrs()
	for _, addr := range addrs {
		if prefix, err := netip.ParsePrefix(addr.String()); err == nil {
			all = append(all, prefix.Addr())
		}
	}
	return all
}

// reachableAddr returns the listen address on whose host the seeds can reach this controller. It prefers one that is a
// seed itself. It takes no other host than those of -l, because the ports for peers give access to all data.
func reachableAddr(listen, seeds []string, lookup hostLookup) (string, error) {
	var seedIPs []netip.Addr
	for _, seed := range seeds {
		seedIPs = append(seedIPs, lookup.ips(seed)...)
	}
	isSeed := func(ip netip.Addr) bool { return ip.IsUnspecified() || slices.Contains(seedIPs, ip) }
	var reachable []string
	for _, addr := range listen {
		ips := lookup.ips(addr)
		if onlyLoopback(ips) {
			continue
		}
		if slices.ContainsFunc(ips, isSeed) {
			return addr, nil
		}
		reachable = append(reachable, addr)
	}
	if len(reachable) == 0 {
		return "", fmt.Errorf("-l has only loopback addresses (%s), which the other machines of --join cannot reach: add this machine's address, as in -l 127.0.0.1,10.0.0.1",
			strings.Join(listen, ","))
	}
	return reachable[0], nil
}

// ips returns the IP addresses of host:port. A name may have none yet, as its machine may start later.
func (lookup hostLookup) ips(addr string) (all []netip.Addr) {
	host, _, _ := net.SplitHostPort(addr[len(settings.TLSPrefix(addr)):])
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}
	}
	found, _ := lookup(host)
	for _, text := range found {
		if ip, err := netip.ParseAddr(text); err == nil {
			all = append(all, ip)
		}
	}
	return all
}

func onlyLoopback(ips []netip.Addr) bool {
	return len(ips) > 0 && !slices.ContainsFunc(ips, func(ip netip.Addr) bool { return !ip.IsLoopback() })
}
