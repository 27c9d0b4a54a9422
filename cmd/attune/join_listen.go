package main

import (
	"slices"
	"strconv"
	"strings"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/transport/address"
)

// This file derives the setting listen for the command that `attune join` prints.

// listen returns the new controller's addresses for clients. It has one for each address in like, those of the copied
// member, with the same options: a client that fails over to the new controller must find the same keys.
func (n *newController) listen(like []string) string {
	shift := 0
	if n.sameMachine() {
		shift = n.freeShift(like)
	}
	var all []string
	for _, addr := range like {
		plain, _ := config.SplitTLS(addr)
		prefix, _ := address.CutTLS(addr)
		options := addr[len(prefix)+len(plain):]
		all = append(all, prefix+n.clientAddress(plain, shift)+options)
	}
	return strings.Join(all, ",")
}

// clientAddress translates one address of the copied member, without its TLS prefix and options. shift is added to the
// port if the cluster is on one machine.
func (n *newController) clientAddress(like string, shift int) string {
	at := address.Of(like)
	switch {
	case n.sameMachine() && at.IsSocket():
		return like + "." + n.name()
	case n.sameMachine() && at.Port() != 0:
		return address.TCP(at.Host(), at.Port()+shift).String()
	case n.sameMachine() || at.IsWildcard() || at.IsLocal(): // a port for this machine must not open to the network
		return like
	}
	return at.WithHost(address.Host(n.placeholder(string(at.Host())))).String()
}

// placeholder returns the word that stands for a host of the copied member's setting listen.
func (n *newController) placeholder(host string) string {
	n.elsewhere = true
	if !slices.Contains(n.hosts, host) {
		n.hosts = append(n.hosts, host)
	}
	if i := slices.Index(n.hosts, host); i > 0 {
		return "HOST" + strconv.Itoa(i+1)
	}
	return "HOST"
}

// freeShift returns by how much the ports of like must rise, all together, to be free on the machine of the cluster.
// The first port then lies above the first ports of all members.
func (n *newController) freeShift(like []string) (shift int) {
	var ports []int
	for _, addr := range like {
		if port := portOf(addr); port != 0 {
			ports = append(ports, port)
		}
	}
	taken := n.takenPorts()
	take := func(shift int) {
		for _, port := range ports {
			taken[port+shift] = true
		}
	}
	take(0)
	// Members need not announce their further ports, so each is assumed to have them at the same distances.
	for _, m := range n.members {
		if its, own := portOf(m.Listen), portOf(like[0]); its != 0 && own != 0 {
			take(its - own)
			shift = max(shift, its-own)
		}
	}
	for range n.unlisted() + 1 {
		for slices.ContainsFunc(ports, func(port int) bool { return taken[port+shift] }) {
			shift++
		}
		take(shift)
	}
	return shift
}

// takenPorts returns the ports that members have announced, and the new controller's ports for operators and peers.
func (n *newController) takenPorts() map[int]bool {
	taken := make(map[int]bool)
	var top [3]int
	for _, m := range n.members {
		for _, addr := range append([]string{m.Listen}, m.Listeners...) {
			taken[portOf(addr)] = true
		}
		for i, addr := range [...]string{m.Admin, m.Peer, m.Gossip} {
			taken[portOf(addr)] = true
			top[i] = max(top[i], portOf(addr))
		}
	}
	for _, port := range top {
		taken[port+n.unlisted()+1] = true // see address
	}
	return taken
}

// portOf returns the port of an address as the setting listen has it. It is 0 for a unix socket and for any free port.
func portOf(addr string) int { return config.ListenAddress(addr).Port() }
