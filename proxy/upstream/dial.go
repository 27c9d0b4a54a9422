package upstream

import (
	"context"
	"net"
	"strings"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/network"
)

// dialAnonymously opens a connection to the address of c, with TLS if it has that. Any program may be at its other end. open opens the
// socket, and wrap returns the connection that lies beneath TLS.
func (c *Controller) dialAnonymously(ctx context.Context, open network.DialFunc, wrap func(socket net.Conn) net.Conn) (net.Conn, error) {
	access := client.Access{TLS: c.dialer.o.Access.TLS}
	return access.DialWith(ctx, func(ctx context.Context, kind, addr string) (net.Conn, error) {
		to, _ := address.ParseTCP(addr)             // a socket has no ip
		if c.ip != "" && !to.Host().IsLocalhost() { // localhost is tried at both of its addresses
			addr = to.WithHost(address.Host(c.ip)).Target()
		}
		socket, err := open(ctx, kind, addr)
		if err != nil {
			return nil, err
		}
		return wrap(socket), nil
	}, c.addr)
}

// LogIn logs in on a stream, or on a new connection. After an error, conn is closed.
func (c *Controller) LogIn(ctx context.Context, conn net.Conn, as Login) (net.Conn, error) {
	access := c.dialer.access(as)
	if access.User == "" {
		return conn, nil
	}
	addr, secure := strings.CutPrefix(c.addr, address.TLSPrefix) // conn has that already
	access.OnlyTLS = access.OnlyTLS && !secure
	loggedIn, err := access.DialWith(ctx, func(context.Context, string, string) (net.Conn, error) { return conn, nil }, addr)
	if err != nil {
		conn.Close()
	}
	hasAnswered := err == nil || IsRejection(err)
	if as.User == "" && hasAnswered {
		c.refusesLogin.Store(err != nil)
	}
	return loggedIn, err
}
