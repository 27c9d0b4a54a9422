package upstream

import (
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/proxy/reload"
)

// endpoint is where a controller listens.
type endpoint struct {
	addr string // as in the settings or the list of members; a certificate must be valid for its host
	ip   string // one address of that host; empty for a unix socket
}

// isAt reports whether two endpoints are the same TCP port, by whichever name.
func (e endpoint) isAt(other endpoint) bool {
	ip := address.Host(e.ip).IP()
	return ip.IsValid() && ip == address.Host(other.ip).IP() && e.server().Port() == other.server().Port()
}

func (e endpoint) server() address.Address {
	at, _, _ := address.ParseServer(e.addr) // the settings and the lists of members are validated
	return at
}

func (e endpoint) save() reload.Controller { return reload.Controller{Address: e.addr, IP: e.ip} }

// name is what is known of one address of the settings.
type name struct {
	endpoints []endpoint // from the last lookup that has succeeded
	failing   bool
}
