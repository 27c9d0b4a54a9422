package admin

import (
	"net"
	"net/http"
	"net/netip"
	"slices"

	"github.com/attunekv/attune/cluster/members"
	"github.com/attunekv/attune/controller/config"
)

// loopbackSource is where Linux lets a connection to any loopback address of IPv4 come from. Other connections within a machine
// come from the address that they go to.
var loopbackSource = netip.AddrFrom4([4]byte{127, 0, 0, 1})

// admitsWithoutToken reports whether a request may get keys and values, and change anything, where no admin token is configured.
func (a *Server) admitsWithoutToken(r *http.Request, access config.AdminAccess) bool {
	if access != config.AdminForMembers {
		return access == config.AdminForAll
	}
	var members []members.Member
	if c := a.c.Cluster(); c != nil {
		members = c.Members()
	}
	return comesFromCluster(r, members)
}

// listsKeys is [Server.private] for a handler that reveals keys which the client has not named.
func (a *Server) listsKeys(next http.Handler) http.HandlerFunc {
	return a.private(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if a.c.Settings().ListsNoKeys {
			http.Error(w, config.NoListingOfKeys, http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	}))
}

// comesFromCluster reports whether a request comes from this machine, or from the machine of a member.
func comesFromCluster(r *http.Request, listed []members.Member) bool {
	from := ipOf(r.RemoteAddr)
	if !from.IsValid() {
		return false
	}
	own, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if from == loopbackSource || (own != nil && ipOf(own.String()) == from) {
		return true
	}
	return slices.ContainsFunc(listed, func(m members.Member) bool { return !m.ForGood && ipOf(m.Gossip) == from })
}

// ipOf returns the IP address of ip:port in a form that can be compared, or the zero Addr.
func ipOf(address string) netip.Addr {
	parsed, _ := netip.ParseAddrPort(address)
	return parsed.Addr().Unmap().WithZone("")
}
