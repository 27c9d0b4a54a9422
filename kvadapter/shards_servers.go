package kvadapter

import (
	"net"
	"strings"

	"github.com/valkey-io/valkey-go"

	"github.com/attunekv/attune/kvadapter/internal/serverurl"
)

// EachServer returns a Batcher for each server in use, those of pinned lists included. It reaches that server whatever
// the key is. A Valkey Cluster counts as one server, because all its clients place a key alike.
func (s *Shards) EachServer() (all []Batcher) {
	switch b := s.servers.(type) {
	case *memcached:
		for _, m := range b.State().Members() {
			one := []*memcachedServer{m.(*memcachedServer)}
			all = append(all, &memcachedFleet{slots: one, servers: one})
		}
	case *valkeyStore:
		for _, m := range b.State().Members() {
			all = append(all, m.(*valkeySite))
		}
	}
	return all
}

// ServerNames returns the host names that each stand for one server. That leaves out Sentinels, the seeds of a Valkey
// Cluster, and a Valkey server that has not responded yet, as it may be such a seed.
func (s *Shards) ServerNames() (names []string) {
	add := func(addr string) {
		if host, _, err := net.SplitHostPort(addr); err == nil && serverurl.IsHost(host) && net.ParseIP(host) == nil {
			names = append(names, host)
		}
	}
	switch b := s.servers.(type) {
	case *memcached:
		if b.dial != nil {
			return nil
		}
		for _, server := range b.Current().servers {
			add(server.Addr)
		}
	case *valkeyStore:
		site := b.Current()
		if c := site.client.Load(); c != nil && (*c).Mode() == valkey.ClientModeStandalone {
			first, _, _ := strings.Cut(site.options.servers, ",")
			add(first)
		}
	}
	return names
}
