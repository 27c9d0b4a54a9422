package proxy

import (
	"net"
	"time"

	"go.uber.org/zap"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/proxy/debt/debtfile"
	"github.com/attunekv/attune/proxy/reload"
)

const (
	// windowShare divides Options.Memory to give the limit for the responses that wait in streams.
	windowShare = 4
	// debtShare divides it to give the memory for the debts of all ports.
	debtShare = 4
	// FileShare multiplies [Options.Memory] to give the limit for [Options.Debts].
	FileShare = 4
)

// Port is an address for clients, with the controllers that serve it.
type Port struct {
	Listeners []net.Listener // one for each IP address of its host
	// Controllers are host:port or unix:PATH, after tls: if they use TLS. A host name stands for all of its addresses.
	Controllers []string
	// Learns lets the port also use the other members of their cluster.
	Learns bool
}

// Options configure a Proxy.
type Options struct {
	Ports []Port
	// Access has the TLS configuration for controllers, and the login for clients that have none.
	Access client.Access
	// Password returns the present password of Access.User, unless it is nil. It is called for each new connection.
	Password func() string
	// MaxConns limits the client connections of all ports together.
	MaxConns int
	// Memory limits the bytes of all requests and responses that are too large for the buffers of their connection. The
	// keys of failed writes may take a quarter as much again, and so may the responses that wait in the trunks.
	Memory int64
	// Timeout is the time after which a command fails. If it is 0, the times of package retry decide.
	Timeout time.Duration
	// Debts is where the keys of failed writes, and the members that ports have learned, outlast the process. If it is nil, a stop forgets them.
	Debts *debtfile.Dir
	// Cache is the memory for copies of items, in bytes; 0 means none. Such copies need Linux, or a LeaseClock.
	Cache int64
	// LeaseClock, unless it is nil, replaces the clock that times these copies.
	LeaseClock func() time.Duration
	// Version is the response to the command version while no controller can be reached.
	Version string
	// Machine and Release are the host name and the version of the proxy in its reports.
	Machine, Release string
	// IsLocal reports whether an IP address, as text, belongs to this machine. If it is nil, the interfaces are asked.
	IsLocal func(ip string) bool
	// Former is the state of the program that this one replaces, if any. The proxy takes over the connections of its clients.
	Former reload.State
	// WasListening says that the listeners were open before this process started, so their clients may have waited for long.
	WasListening bool
	// Net replaces the network of the operating system, unless it is nil.
	Net network.Network
	Log *zap.Logger
}
