package sim

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"

	"github.com/attunekv/attune/test/simcache"
)

// newServer starts a memcached server that no controller uses yet.
func (w *world) newServer(o simcache.Options) *simcache.Server {
	s := simcache.Start(w.net, netip.AddrFrom4([4]byte{127, 9, 2, byte(len(w.allServers) + 1)}), o)
	w.allServers = append(w.allServers, s)
	return s
}

// backend returns the URL of a machine's servers.
func (m *machine) backend() string {
	var addrs []string
	for _, s := range m.servers {
		addrs = append(addrs, s.String())
	}
	return "memcached://" + strings.Join(addrs, ",")
}

// setServers changes the list of a machine's servers. If its controller runs, that reloads its settings.
func (w *world) setServers(m *machine, servers ...*simcache.Server) {
	w.t.Helper()
	w.journal.note("the servers of %v are %v", m, servers)
	m.servers = servers
	if m.process != nil {
		w.must(m.process.node.Load().Reconfigure(w.config(m)))
	}
}

// filled is attune ready --filled, without its look at shards that move.
func (w *world) filled(m *machine) error {
	var node struct {
		Pending bool `json:"fill_pending"`
		Repairs struct {
			From    string `json:"fill_from"`
			Blocked string `json:"fill_blocked"`
		}
	}
	if err := cmp.Or(w.ready(m), w.get(m, "/api/node?check=1", &node)); err != nil {
		return fmt.Errorf("%v: %w", m, err)
	}
	if node.Pending || node.Repairs.From != "" || node.Repairs.Blocked != "" {
		return fmt.Errorf("%v is not filled: %+v", m, node)
	}
	return nil
}

// awaitFilled waits until each running controller has been filled.
func (w *world) awaitFilled() {
	w.t.Helper()
	for _, m := range w.running() {
		w.await("the servers are filled", func() error { return w.filled(m) })
	}
}
