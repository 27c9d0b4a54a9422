package admin

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
)

// privateDomains are not in the public DNS, so no web site has a name in them. Services of Kubernetes
// end in .svc or .local.
var privateDomains = []string{".localhost", ".local", ".localdomain", ".internal", ".home.arpa", ".svc", ".lan", ".home", ".corp", ".consul"}

// private protects a handler that exposes keys or values. It passes to next the requests that have the admin token. If
// no token is configured, it also refuses the requests that may come from another site in a browser.
func (a *Server) private(next http.Handler) http.HandlerFunc {
	authorized := a.authorized(next)
	return func(w http.ResponseWriter, r *http.Request) {
		hasToken := a.c.Settings().TokenFile != ""
		verifiesName := tlsState(r).HandshakeComplete       // a browser has compared the host name with the certificate
		isAttune := r.Header.Get("Sec-Attune-Client") != "" // a page cannot set headers that begin with Sec-
		if hasToken || verifiesName || isAttune || a.knownHost(r.Host) {
			authorized(w, r)
			return
		}
		http.Error(w, fmt.Sprintf("%.100q may be the name of another web site, and gets no keys or values: use an IP address, add the name to admin-hosts, or set admin-token-file", hostOf(r.Host)), http.StatusForbidden)
	}
}

// fromOtherSite reports whether a request may come from the page of a site whose name was made to resolve to this
// address. It protects the status of the cluster, which programs other than browsers may request under any name.
// Browsers add Accept-Language to all requests. They add Sec-Fetch-Mode, which a page cannot set, only to requests for
// https and localhost. In those cases the name is verified, even if a proxy terminates TLS.
func (a *Server) fromOtherSite(r *http.Request) bool {
	_, isBrowser := r.Header["Accept-Language"]
	verifiesName := tlsState(r).HandshakeComplete || r.Header.Get("Sec-Fetch-Mode") != ""
	return isBrowser && !verifiesName && a.c.Settings().ReadTokenFile == "" && !a.knownHost(r.Host)
}

// localHost reports whether a Host header has an IP address, localhost, or a name of this controller.
// It also accepts an empty header, because HTTP/1.0 clients send none.
func (a *Server) localHost(header string) bool {
	host := hostOf(header)
	if _, err := netip.ParseAddr(host); err == nil || host == "" {
		return true
	}
	isHost := func(name string) bool { return hostOf(name) == host }
	return host == "localhost" || strings.HasSuffix(host, ".localhost") || isHost(a.o.Address) || slices.ContainsFunc(a.o.Hosts, isHost)
}

// knownHost reports whether a Host header has a name that no other site can have.
func (a *Server) knownHost(header string) bool {
	host := hostOf(header)
	inDomain := func(domain string) bool { return strings.HasSuffix(host, domain) }
	return a.localHost(header) || !strings.Contains(host, ".") || slices.ContainsFunc(privateDomains, inDomain)
}

// hostOf returns the host of an address, which may lack a port, in lower case and without a trailing dot.
func hostOf(address string) string {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		host = strings.Trim(address, "[]")
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}
