package client

import (
	"net"
	"strings"
	"sync/atomic"

	"github.com/bradfitz/gomemcache/memcache"
)

// controllers is the list of controllers, and which of them is current. It is the selector that
// gomemcache queries for the server of a key, and also the server that it returns: one address
// for all controllers. So gomemcache's pool, which is keyed by address, has no connections that
// only a former controller could use.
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

// Each implements memcache.ServerSelector. It returns only one controller: a flush_all on any
// of them applies to every replica, and a second one would only delete what was written since
// the first.
func (cs *controllers) Each(f func(net.Addr) error) error {
	if len(cs.addrs) == 0 {
		return memcache.ErrNoServers
	}
	return f(cs)
}

// failed makes the controller after at the current one. Requests to one controller often fail
// together. Only the first switches: for the others at is no longer current.
func (cs *controllers) failed(at uint32) {
	cs.current.CompareAndSwap(at, cs.after(at))
}

func (cs *controllers) after(at uint32) uint32 { return (at + 1) % uint32(len(cs.addrs)) }

// endpoint returns the arguments of net.Dial for an address: a path, with or without "unix:"
// before it, is a unix socket.
func endpoint(addr string) (network, address string) {
	if path, ok := strings.CutPrefix(addr, "unix:"); ok {
		return "unix", path
	}
	if strings.Contains(addr, "/") {
		return "unix", addr
	}
	return "tcp", addr
}
