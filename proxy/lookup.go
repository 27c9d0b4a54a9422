package proxy

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"go.uber.org/zap"

	"github.com/attunekv/attune/internal/transport/address"
)

const (
	// lookupEvery is the time between two lookups of a host name, and also how long one is waited for.
	lookupEvery = 2 * time.Second
	// maxPerName limits the controllers that one host name stands for, as each has a standing connection.
	maxPerName = 64
)

// endpoint is where a controller listens.
type endpoint struct {
	addr string // as in the settings or the list of members; a certificate must be valid for its host
	ip   string // one address of that host; empty for a unix socket
}

// followAll keeps the list of controllers up to date, and follows each of them until ctx ends.
func (pt *port) followAll(ctx context.Context) {
	var following sync.WaitGroup
	defer following.Wait()
	type followed struct {
		*controller
		stop context.CancelFunc
	}
	known := make(map[endpoint]followed)
	for nextLookup := time.After(0); ; { // after a reload, some are known before the first lookup
		l, listed := lineup{from: pt.roster.Load()}, pt.listed()
		learned := pt.shortlisted(l.from, listed)
		all := slices.Concat(listed, learned)
		// A single controller is only the way into the cluster. But at a weaker level, the clients of several proxies may rely on sharing it.
		isList := len(listed) > 1 || !l.from.isLinearizable
		if !isList {
			pt.proxy.sortByPreference(all)
		}
		for _, e := range all {
			isLearned := slices.Contains(learned, e)
			if _, found := known[e]; !found {
				c := &controller{endpoint: e, port: pt, recheck: make(chan struct{}, 1)}
				c.isLearned.Store(isLearned) // before it connects
				its, stop := context.WithCancel(ctx)
				known[e] = followed{c, stop}
				following.Go(func() { c.follow(its) })
				following.Go(func() { c.probe(its) })
			}
			known[e].isLearned.Store(isLearned)
			l.controllers = append(l.controllers, known[e].controller)
		}
		if isList {
			l.preferred = l.controllers[:len(listed)]
		}
		pt.setLineup(l)
		maps.DeleteFunc(known, func(e endpoint, f followed) bool {
			gone := !slices.Contains(all, e)
			if gone {
				f.stop()
			}
			return gone
		})
		select {
		case <-ctx.Done():
			return
		case <-pt.mustRelist:
		case <-nextLookup:
			pt.lookUpAll(ctx)
			nextLookup = time.After(lookupEvery)
		}
	}
}

// name is what is known of one address of the settings.
type name struct {
	endpoints []endpoint // from the last lookup that has succeeded
	failing   bool
}

// listed returns the known endpoints of the settings in the order of preference.
func (pt *port) listed() (all []endpoint) {
	for _, n := range pt.names {
		all = append(all, n.endpoints...)
	}
	pt.proxy.sortByPreference(all)
	return slices.Compact(all)
}

// lookUpAll updates pt.names. A name keeps its addresses while it cannot be resolved.
func (pt *port) lookUpAll(ctx context.Context) {
	names := pt.names
	var lookups sync.WaitGroup
	for i, addr := range pt.addrs {
		lookups.Go(func() {
			found, err := pt.proxy.lookUp(ctx, addr, names[i].endpoints)
			if err == nil {
				names[i].endpoints = found
			} else if !names[i].failing && ctx.Err() == nil {
				pt.log.Warn("cannot look up a controller", zap.String("controller", addr), zap.Error(err))
			}
			names[i].failing = err != nil
		})
	}
	lookups.Wait()
}

// lookUp returns the endpoints of an address of the settings. known are those from its last lookup.
func (p *Proxy) lookUp(ctx context.Context, addr string, known []endpoint) ([]endpoint, error) {
	server, _, err := address.ParseServer(addr)
	host := server.Host()
	switch {
	case err != nil:
		return nil, err
	case host.IsLocalhost(): // one controller, which may listen at only one of the two addresses
		return []endpoint{{addr, "127.0.0.1"}}, nil
	case !host.IsName():
		return []endpoint{{addr, string(host)}}, nil
	}
	var inUse []netip.Addr
	for _, e := range known {
		inUse = append(inUse, address.Host(e.ip).IP())
	}
	ctx, cancel := context.WithTimeout(ctx, lookupEvery)
	defer cancel()
	ips, err := p.names.Update(ctx, string(host), inUse)
	var found []endpoint
	for _, ip := range ips {
		found = append(found, endpoint{addr, ip.String()})
	}
	p.sortByPreference(found)
	return found[:min(len(found), maxPerName)], err
}

// sortByPreference puts the controllers of this machine first. Apart from that, each process has a random order of its
// own, so that many proxies spread over the controllers, also after one has failed. The order depends on the machines, so
// all ports of a process prefer the same one.
func (p *Proxy) sortByPreference(all []endpoint) {
	distance := make(map[endpoint]int)
	for _, e := range all {
		if e.ip != "" && !p.o.IsLocal(e.ip) {
			distance[e] = 1
		}
	}
	shuffled := func(text string) uint64 { return xxhash.Sum64String(fmt.Sprint(p.seed, " ", text)) }
	slices.SortFunc(all, func(a, b endpoint) int {
		return cmp.Or(distance[a]-distance[b], cmp.Compare(shuffled(a.ip), shuffled(b.ip)), cmp.Compare(shuffled(a.addr), shuffled(b.addr)))
	})
}

// isLocal reports whether an IP address is one of this machine.
func isLocal(text string) bool {
	ip := net.ParseIP(text)
	own, _ := net.InterfaceAddrs() // without them, only loopback addresses are preferred
	return ip.IsLoopback() || slices.ContainsFunc(own, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(ip)
	})
}
