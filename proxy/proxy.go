package proxy

import (
	"net"

	"github.com/attunekv/attune/internal/transport/pauses"
	"github.com/attunekv/attune/proxy/cache"
	"github.com/attunekv/attune/proxy/upstream"
)

// Proxy relays the connections of clients to controllers.
type Proxy struct {
	o       Options
	ports   []*port
	seed    uint64 // determines the order in which this process prefers controllers
	memory  memory
	windows memory // for the responses that wait in streams
	counts  counts
	dialer  *upstream.Dialer
	slots   slots
	readers readers
	stalls  *pauses.Detector
	cache   *cache.Cache // nil without Options.Cache

	stopping chan struct{} // closed when the context of Serve ends
}

// awaitStart returns when all ports serve clients, which is within 0.5 s after Serve or Try has begun.
func (p *Proxy) awaitStart() {
	for _, pt := range p.ports {
		<-pt.controllers.Started()
	}
}

// listenerAt returns the listener with an address, and its port; or nil.
func (p *Proxy) listenerAt(addr string) (*port, net.Listener) {
	for _, pt := range p.ports {
		for _, l := range pt.listeners {
			if l.Addr().String() == addr {
				return pt, l
			}
		}
	}
	return nil, nil
}
