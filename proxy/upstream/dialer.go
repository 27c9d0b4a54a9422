package upstream

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
	"github.com/attunekv/attune/internal/transport/mux"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/proxy/sockets"
)

// maxPerName limits the controllers that one host name stands for, as each has a standing connection.
const maxPerName = 64

// DialerOptions configure a Dialer.
type DialerOptions struct {
	// Access has the TLS configuration for controllers, and the proxy's own login.
	Access client.Access
	// Password returns the present password of Access.User, unless it is nil. It is called for each new connection.
	Password func() string
	Seed     uint64 // determines the order in which this process prefers controllers
	// IsLocal reports whether an IP address, as text, belongs to this machine. If it is nil, the interfaces are asked.
	IsLocal func(ip string) bool
	// Net replaces the network of the operating system, unless it is nil.
	Net     network.Network
	Windows mux.Memory       // for the responses that wait in streams
	Stalls  *pauses.Detector // tells which round trips the process itself has delayed
}

// Dialer has what all ports of a process need to find controllers, and to connect to them.
type Dialer struct {
	o      DialerOptions
	names  lookup.Resolver
	trunks sync.WaitGroup // waits for their goroutines
}

// NewDialer returns a dialer, which must be closed.
func NewDialer(o DialerOptions) *Dialer {
	if o.IsLocal == nil {
		o.IsLocal = isLocal
	}
	d := &Dialer{o: o}
	if o.Net != nil {
		d.names.Source = o.Net.LookupIP
	}
	return d
}

// Close returns when the goroutines of all trunks and lookups have ended. Each [Chooser.Run] must have returned, and each Conn be closed.
func (d *Dialer) Close() {
	d.trunks.Wait()
	d.names.Close()
}

// Password returns the password with which a new connection would log in.
func (d *Dialer) Password(as Login) string { return d.access(as).Password }

func (d *Dialer) hasOwnLogin() bool { return d.o.Access.User != "" }

// access returns the credentials for a new connection. Without a login of the client, they are the present ones of the proxy.
func (d *Dialer) access(l Login) client.Access {
	access := d.o.Access
	access.SASL = l.Binary
	if l.User != "" {
		access.User, access.Password = l.User, l.Password
	} else if d.o.Password != nil {
		access.Password = d.o.Password()
	}
	return access
}

// dialForCommands opens a socket that sends nothing after it is closed.
func (d *Dialer) dialForCommands(ctx context.Context, kind, addr string) (net.Conn, error) {
	socket, err := network.Dialer(d.o.Net)(ctx, kind, addr)
	if err == nil {
		sockets.ResetAtClose(socket)
	}
	return socket, err
}

// dialForSmallPackets opens the socket of a main lane.
func (d *Dialer) dialForSmallPackets(ctx context.Context, kind, addr string) (net.Conn, error) {
	if d.o.Net != nil || kind != "tcp" {
		return network.Dialer(d.o.Net)(ctx, kind, addr)
	}
	dialer := net.Dialer{Control: mux.LimitPackets}
	return d.names.DialWith(ctx, func(ctx context.Context, addr string) (net.Conn, error) { return dialer.DialContext(ctx, kind, addr) }, addr)
}

// lookUp returns the endpoints of an address of the settings. known are those from its last lookup.
func (d *Dialer) lookUp(ctx context.Context, addr string, known []endpoint) ([]endpoint, error) {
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
	ips, err := d.names.Update(ctx, string(host), inUse)
	var found []endpoint
	for _, ip := range ips {
		found = append(found, endpoint{addr, ip.String()})
	}
	d.sortByPreference(found)
	return found[:min(len(found), maxPerName)], err
}

// sortByPreference puts the controllers of this machine first. Apart from that, each process has a random order of its
// own, so that many proxies spread over the controllers, also after one has failed. The order depends on the machines, so
// All ports of a process prefer the same one.
func (d *Dialer) sortByPreference(all []endpoint) {
	distance := make(map[endpoint]int)
	for _, e := range all {
		if e.ip != "" && !d.o.IsLocal(e.ip) {
			distance[e] = 1
		}
	}
	shuffled := func(text string) uint64 { return xxhash.Sum64String(fmt.Sprint(d.o.Seed, " ", text)) }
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
