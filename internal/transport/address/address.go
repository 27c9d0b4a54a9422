// Package address parses the addresses in settings, flags and URLs, so that each means the same everywhere.
//
// An [Address] is host:port for TCP, or the path of a Unix socket. [Parse] reads the forms of the settings. The other
// parsers are for places that allow fewer or more forms. They refuse a text that cannot work, and name the cause. They do not
// resolve host names, which is the job of package lookup.
package address

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"syscall"
)

// TLSPrefix precedes the address of a server that speaks TLS.
const TLSPrefix = "tls:"

const socketPrefix = "unix:"

// Address is where a server listens. The zero value is no address: it is neither TCP nor a socket, neither local nor a wildcard.
type Address struct {
	network string // tcp or unix
	host    Host
	port    int
	path    string
}

// urlScheme matches the beginning of a URL with a host.
var urlScheme = regexp.MustCompile(`^(\w*:?//)[^/]`)

// Parse parses host:port, unix:PATH or unix://PATH. A PATH that begins with @ is an abstract socket.
func Parse(text string) (Address, error) {
	path, isSocket := strings.CutPrefix(text, socketPrefix)
	if !isSocket {
		return ParseTCP(text)
	}
	return socket(text, strings.TrimPrefix(path, "//"))
}

// Of is [Parse] for a text that has been validated, or that needs no message. It returns the zero Address for an invalid one.
func Of(text string) Address {
	a, _ := Parse(text)
	return a
}

func socket(text, path string) (Address, error) {
	longest := len(syscall.RawSockaddrUnix{}.Path)
	if !strings.HasPrefix(path, "@") {
		longest-- // for the zero byte at its end
	}
	switch {
	case path == "":
		return Address{}, fmt.Errorf("%q has no path, such as unix:/run/attune.sock", text)
	case len(path) > longest:
		return Address{}, fmt.Errorf("%s: want a path of at most %d bytes", text, longest)
	}
	return Address{network: "unix", path: path}, nil
}

// ParseTCP parses host:port. An IPv6 address is in brackets, and may have a zone. The port is a number or the name of a
// service; an empty one is 0.
func ParseTCP(text string) (Address, error) {
	if err := checkNoURL(text); err != nil {
		return Address{}, err
	}
	if strings.Contains(text, "@") { // the text may contain a password
		return Address{}, errors.New("the address has a login, and is not host:port")
	}
	if strings.ContainsAny(text, " \t;|") {
		return Address{}, fmt.Errorf("%q is not host:port, with commas between several", text)
	}
	a, err := split(text)
	if err != nil {
		return Address{}, fmt.Errorf("%q is not host:port: %w", text, err)
	}
	return a, nil
}

// checkNoURL returns an error for a URL. It does not quote the text, which may contain a password.
func checkNoURL(text string) error {
	if match := urlScheme.FindStringSubmatch(text); match != nil {
		return fmt.Errorf("the address is a URL, and not host:port; leave out %q", strings.TrimPrefix(match[1], TLSPrefix))
	}
	return nil
}

func split(text string) (Address, error) {
	host, service, err := net.SplitHostPort(text)
	if malformed, ok := errors.AsType[*net.AddrError](err); ok {
		return Address{}, errors.New(malformed.Err) // the rest repeats the text
	}
	if err := Host(host).check(); err != nil {
		return Address{}, err
	}
	port, err := net.LookupPort("tcp", service)
	if err != nil {
		return Address{}, errors.New("want a port of 0 to 65535")
	}
	return TCP(Host(host), port), nil
}

// ParseWithDefault parses host:port, or a host alone, which gets the given port.
func ParseWithDefault(text string, port int) (Address, error) {
	if _, _, err := net.SplitHostPort(text); err == nil {
		return ParseTCP(text)
	}
	host := Host(strings.Trim(text, "[]"))
	if err := host.check(); err != nil {
		return Address{}, fmt.Errorf("%q is neither a host nor host:port: %w", text, err)
	}
	return TCP(host, port), nil
}

// ParseServer parses the address of a server as its clients write it, and reports whether that begins with [TLSPrefix].
// Beyond the forms of [Parse], a path with a slash needs no unix: before it. Port 0 is an error.
func ParseServer(text string) (a Address, secure bool, err error) {
	plain, secure := strings.CutPrefix(text, TLSPrefix)
	isURL := checkNoURL(text) != nil && !strings.HasPrefix(text, "//")
	isPath := strings.Contains(plain, "/") && !strings.HasPrefix(plain, socketPrefix) && !isURL
	if isPath {
		a, err = socket(text, plain)
	} else {
		a, err = Parse(plain)
	}
	if a.IsTCP() && a.port == 0 {
		return Address{}, secure, fmt.Errorf("%q: want a port of 1 to 65535", text)
	}
	return a, secure, err
}

// CutTLS divides an address at which a server listens into its prefix for TLS, which may be empty, and the rest. The prefixes
// are [TLSPrefix], and memcached's btls: and mtls:. Clients never need a certificate with btls:, and always need one with mtls:.
func CutTLS(text string) (prefix, plain string) {
	for _, prefix := range []string{TLSPrefix, "btls:", "mtls:"} {
		if plain, found := strings.CutPrefix(text, prefix); found {
			return prefix, plain
		}
	}
	return "", text
}

// TCP returns the address of a port at a host.
func TCP(host Host, port int) Address { return Address{network: "tcp", host: host, port: port} }

// IsTCP reports whether a has a host and a port.
func (a Address) IsTCP() bool { return a.network == "tcp" }

// IsSocket reports whether a is a Unix socket.
func (a Address) IsSocket() bool { return a.network == "unix" }

// HasFile reports whether a is a Unix socket in the file system, and not an abstract one.
func (a Address) HasFile() bool { return a.IsSocket() && !strings.HasPrefix(a.path, "@") }

// IsWildcard reports whether a is a port at all addresses of the machine.
func (a Address) IsWildcard() bool { return a.IsTCP() && a.host.IsWildcard() }

// IsLocal reports whether connections to a stay within this machine.
func (a Address) IsLocal() bool { return a.IsSocket() || a.host.IsLoopback() }

// Host returns the host as it was written. It is empty for a socket.
func (a Address) Host() Host { return a.host }

// Port returns the number of the port. It is 0 for a socket.
func (a Address) Port() int { return a.port }

// WithHost returns the address with the port of a, which is TCP, at another host.
func (a Address) WithHost(host Host) Address { return TCP(host, a.port) }

// WithIP is [Address.WithHost] for an IP address.
func (a Address) WithIP(ip netip.Addr) Address { return a.WithHost(Host(ip.String())) }

// Network returns the first argument of net.Dial: tcp or unix.
func (a Address) Network() string { return a.network }

// Target returns the second argument of net.Dial: host:port, or the path.
func (a Address) Target() string {
	if !a.IsTCP() {
		return a.path
	}
	return net.JoinHostPort(string(a.host), strconv.Itoa(a.port))
}

// String returns a in a form that [Parse] reads.
func (a Address) String() string {
	switch {
	case a.host == "unix":
		return "[unix]:" + strconv.Itoa(a.port)
	case !a.IsSocket():
		return a.Target()
	case strings.HasPrefix(a.path, "//"):
		return socketPrefix + "//" + a.path
	}
	return socketPrefix + a.path
}
