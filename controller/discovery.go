package controller

import (
	"context"
	"fmt"
	"hash/fnv"
	"net"
	"sync"
	"time"

	"github.com/attunekv/attune/cluster"
	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/protocol"
)

// discovery maintains the response to `config get cluster` for a controller in a cluster.
type discovery struct {
	mu         sync.Mutex // guards the fields below
	servers    serverList
	advertised cluster.Servers // the hash and version of servers, as advertised to peers
}

// serverList lists the servers for clients: addresses with TLS, and without. A client gets the kind
// that its own connection uses.
type serverList struct{ plain, secure []protocol.Server }

// add adds a listen address of a controller. known is another address of that controller: see reachableAddr.
func (d *serverList) add(addr, known string) {
	addr, secure := config.SplitTLS(addr)
	list := &d.plain
	if secure {
		list = &d.secure
	}
	*list = appendServer(*list, addr, known)
}

func (d *serverList) of(secure bool) []protocol.Server {
	if secure {
		return d.secure
	}
	return d.plain
}

// hash returns a hash of the list that is the same on all controllers, and never 0.
func (d *serverList) hash() uint64 {
	h := fnv.New64a()
	for _, s := range d.plain {
		fmt.Fprintf(h, "%s|%s ", s.Host, s.Port)
	}
	for _, s := range d.secure {
		fmt.Fprintf(h, "tls:%s|%s ", s.Host, s.Port)
	}
	return max(1, h.Sum64())
}

// maintain lists the controllers every second, so that all agree on the version of the list
// before clients request it.
func (d *discovery) maintain(ctx context.Context, c *cluster.Cluster) {
	ticks := time.NewTicker(time.Second)
	defer ticks.Stop()
	for {
		select {
		case <-ticks.C:
			d.list(c, false)
		case <-ctx.Done():
			return
		}
	}
}

// list returns the addresses of the controllers that are ready. While none is ready, for example without a quorum, it
// returns the last list: clients would find nothing better elsewhere. secure is true if the client uses TLS.
//
// A client ignores lists that are older than its own, and asks all controllers in turn. So the version grows with every
// change. It is based on the unix time in seconds, so that it also grows across restarts. Controllers exchange their
// versions, and use the highest version that any of them has for the same list.
func (d *discovery) list(c *cluster.Cluster, secure bool) (version int64, servers []protocol.Server) {
	var all serverList
	members := c.Members()
	for _, m := range members {
		if m.Ready {
			all.add(m.Listen, m.Peer)
			all.add(m.ListenAlso, m.Peer)
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.advertised
	changed := len(all.plain)+len(all.secure) > 0 && all.hash() != now.Hash
	if changed {
		d.servers, now.Hash = all, all.hash()
	}
	newest := now.Version
	for _, m := range members {
		newest = max(newest, m.Servers.Version)
		if m.Servers.Hash == now.Hash {
			now.Version = max(now.Version, m.Servers.Version)
		}
	}
	switch clock := uint64(time.Now().Unix()); {
	case !changed:
	case now.Version == d.advertised.Version: // no other controller has this list
		now.Version = max(clock, newest+1)
	case d.advertised.Version == 0: // this controller may have had a higher version before its restart
		now.Version = max(clock, now.Version)
	}
	if now != d.advertised {
		d.advertised = now
		c.SetServers(now)
	}
	return int64(now.Version), d.servers.of(secure)
}

// appendServer appends the address at which peers and their clients reach a controller that listens at addr. It appends
// nothing if addr is a unix socket.
func appendServer(servers []protocol.Server, addr, known string) []protocol.Server {
	network, _ := config.SplitAddr(addr)
	host, port, err := reachableAddr(addr, known)
	if network == "unix" || err != nil {
		return servers
	}
	return append(servers, protocol.Server{Host: host, Port: port})
}

// reachableAddr splits a listen address into host and port. If the host is a wildcard, it returns the host of known, an
// address at which the controller is known to be reachable.
func reachableAddr(addr, known string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(addr)
	isWildcard := host == "" || net.ParseIP(host).IsUnspecified()
	if err == nil && isWildcard {
		host, _, err = net.SplitHostPort(known)
	}
	return host, port, err
}
