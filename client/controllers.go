package client

import (
	"net"
	"strings"
	"sync/atomic"

	"github.com/bradfitz/gomemcache/memcache"
)

// controllers is the list of controllers and the index of the current one. It is both the selector that
// gomemcache asks for the server of a key, and the single address that the selector returns. gomemcache keys
// its connection pool by address, so all controllers share one pool, and no connection is stranded in the pool
// of a former controller.
type controllers struct {
	addrs   []string
	current atomic.Uint32 // an index into addrs
}

var (
	_ memcache.ServerSelector = (*controllers)(nil)
	_ net.Addr                = (*controllers)(nil)
)

func (cs *controllers) Network() string { return "attune" }
func (cs *controllers) String() string  { return strings.Join(cs.addrs, ",") }

// PickServer implements memcache.ServerSelector.
func (cs *controllers) PickServer(string) (net.Addr, error) {
	if len(cs.addrs) == 0 {
		return nil, memcache.ErrNoServers
	}
	return cs, nil
}

// Each implements memcache.ServerSelector. It calls f only once: a flush_all on any controller applies to every
// replica, and a second flush_all would only delete the items written since the first.
func (cs *controllers) Each(f func(net.Addr) error) error {
	if len(cs.addrs) == 0 {
		return memcache.ErrNoServers
	}
	return f(cs)
}

// failed records that the controller with index at has failed, and makes the next controller the current one.
// Concurrent requests to one controller often fail together. Only the first call switches, because at is no
// longer current for the later ones.
func (cs *controllers) failed(at uint32) {
	cs.current.CompareAndSwap(at, cs.after(at))
}

// after returns the index that follows at, wrapping around at the end of the list.
func (cs *controllers) after(at uint32) uint32 { return (at + 1) % uint32(len(cs.addrs)) }
