package kvadapter

import (
	"github.com/attunekv/attune/internal/transport/address"
)

// EachServer returns a Batcher for each server in use, those of pinned lists included. It reaches that server whatever
// the key is. A Valkey Cluster counts as one server, because all its clients place a key alike.
func (s *Shards) EachServer() (all []Batcher) {
	if s.servers == nil {
		return nil
	}
	for _, one := range s.servers.EachServer() {
		all = append(all, one)
	}
	return all
}

// ServerNames returns the host names that each stand for one server. That leaves out Sentinels, the seeds of a Valkey
// Cluster, and a Valkey server that has not responded yet, as it may be such a seed.
func (s *Shards) ServerNames() (names []string) {
	if s.servers == nil {
		return nil
	}
	for _, addr := range s.servers.SingleServers() {
		if server, _ := address.ParseTCP(addr); server.Host().IsName() {
			names = append(names, string(server.Host()))
		}
	}
	return names
}
