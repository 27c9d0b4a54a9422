package memcached

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/attunekv/attune/cmd/attune/internal/settings"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// This file handles --join of `attune memcached`.

// hostLookup has the signature of net.LookupHost.
type hostLookup func(name string) ([]string, error)

// The ports of a controller that is started with --join, unless its flags name others.
const (
	peerPort   = "7400"
	gossipPort = "7946"
)

// joinSettings are the settings that --join reads or implies. An empty string is a setting that was not given.
type joinSettings struct {
	seeds []string // of --join
	// listen has the addresses of -l and -p. Other machines are told the first. They identify the controller
	// even if -s replaces them with a Unix socket.
	listen []string
	name   string
	peer   string
	gossip string
	expect string // as it was typed, because package settings validates it
}

// translateJoin adds the settings that --join implies to run. listen has the addresses of -l and -p.
func translateJoin(run map[string]string, listen []string, lookup hostLookup, machine []netip.Addr) error {
	seeds, err := parseSeeds(run["join"])
	if err != nil {
		return err
	}
	s := joinSettings{seeds: seeds, listen: listen, name: run["name"], peer: run["peer"], gossip: run["gossip"], expect: run["expect"]}
	if err := s.complete(lookup, machine); err != nil {
		return err
	}
	run["join"] = strings.Join(s.seeds, ",")
	if s.expect != "" {
		run["expect"] = s.expect
	}
	run["name"], run["peer"], run["gossip"] = s.name, s.peer, s.gossip
	if !strings.HasPrefix(run["listen"], "unix:") {
		run["listen"] = strings.Join(s.listen, ",")
	}
	return nil
}

// parseSeeds returns the addresses of --join, each with a port.
func parseSeeds(join string) ([]string, error) {
	if err := settings.CheckSeeds(join); err != nil {
		return nil, fmt.Errorf("--join: %w", err)
	}
	seeds := settings.List(join)
	for i, seed := range seeds {
		if _, err := address.ParseWithDefault(seed, 0); err != nil {
			return nil, fmt.Errorf("--join: %w", err)
		}
		if !address.Of(seed).IsTCP() {
			seeds[i] = net.JoinHostPort(strings.Trim(seed, "[]"), gossipPort)
		}
	}
	return seeds, nil
}

// complete fills in the settings with which controllers on several machines form a cluster from the same
// command line. The controllers differ only in their listen address or their host name. machine has the addresses of
// this machine.
func (s *joinSettings) complete(lookup hostLookup, machine []netip.Addr) error {
	// The name, which the data directory records, follows from the first address. So that stays first if it can work.
	gossipsOnLoopback := s.gossip == "" && onlyLoopback(lookup.ips(s.listen[0]))
	if gossipsOnLoopback && !s.joinsOnThisMachine(lookup, machine) {
		addr, err := s.reachableAddr(lookup)
		if err != nil {
			return err
		}
		i := slices.Index(s.listen, addr)
		s.listen = slices.Concat([]string{addr}, s.listen[:i], s.listen[i+1:])
	}
	_, first := address.CutTLS(s.listen[0])
	host, port, _ := net.SplitHostPort(first) // the name has the port as it was written
	name := host
	if address.Host(host).IsWildcard() {
		name, _ = os.Hostname()
	}
	s.name = cmp.Or(s.name, name+"-"+port)
	s.peer = cmp.Or(s.peer, net.JoinHostPort(host, peerPort))
	s.gossip = cmp.Or(s.gossip, net.JoinHostPort(host, gossipPort))
	if len(s.seeds) > 1 { // for a single one, package settings asks for expect
		s.expect = cmp.Or(s.expect, strconv.Itoa(len(s.seeds)))
	}
	return nil
}

// joinsOnThisMachine reports whether a controller that gossips on loopback can form a cluster with its seeds.
func (s *joinSettings) joinsOnThisMachine(lookup hostLookup, machine []netip.Addr) bool {
	var own []netip.Addr
	for _, addr := range s.listen {
		own = append(own, lookup.ips(addr)...)
	}
	ofNeighbour := func(ip netip.Addr) bool { return slices.Contains(machine, ip) && !slices.Contains(own, ip) }
	near := 0
	for _, seed := range s.seeds {
		if host := address.Of(seed).Host(); host.IsLoopback() || host.IP().IsUnspecified() {
			return true
		}
		// One such seed proves nothing, as Debian resolves the name of every machine to loopback there.
		if ips := lookup.ips(seed); slices.ContainsFunc(ips, netip.Addr.IsLoopback) || slices.ContainsFunc(ips, ofNeighbour) {
			near++
		}
	}
	expect, _ := strconv.Atoi(s.expect)
	return near == len(s.seeds) || (expect > 0 && near >= expect)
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
func (s *joinSettings) reachableAddr(lookup hostLookup) (string, error) {
	var seedIPs []netip.Addr
	for _, seed := range s.seeds {
		seedIPs = append(seedIPs, lookup.ips(seed)...)
	}
	isSeed := func(ip netip.Addr) bool { return ip.IsUnspecified() || slices.Contains(seedIPs, ip) }
	var reachable []string
	for _, addr := range s.listen {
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
			strings.Join(s.listen, ","))
	}
	return reachable[0], nil
}

// ips returns the IP addresses of host:port. A name may have none yet, as its machine may start later.
func (lookup hostLookup) ips(addr string) (all []netip.Addr) {
	host := config.ListenAddress(addr).Host()
	if host.IsIP() {
		return []netip.Addr{host.IP()}
	}
	found, _ := lookup(string(host))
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

// lookUpHost is the hostLookup of this machine.
func lookUpHost(name string) (found []string, err error) {
	ips, err := lookup.IPs(context.Background(), name)
	for _, ip := range ips {
		found = append(found, ip.String())
	}
	return found, err
}
