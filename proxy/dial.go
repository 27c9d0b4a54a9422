package proxy

import (
	"context"
	"net"
	"strings"

	"github.com/attunekv/attune/client"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/network"
	"github.com/attunekv/attune/internal/transport/rawio"
	"github.com/attunekv/attune/proxy/sockets"
)

// A login or a command goes only to a controller that has identified itself, if it must: see identify.go. So it takes a stream of a
// trunk, which openTrunk has checked, or else a connection from dial.

// dial opens a new connection to c, and logs in. open opens its socket. The result socket lies beneath TLS. If c must identify itself,
// it is the first stream of a new trunk, as only a trunk announces the cluster.
func (c *controller) dial(ctx context.Context, open network.DialFunc, as login) (conn, socket net.Conn, err error) {
	if c.mustIdentify() {
		conn, err = c.openTrunk(ctx, open)
		socket = conn
	} else {
		conn, err = c.dialAnonymously(ctx, open, func(opened net.Conn) net.Conn {
			socket = opened
			return rawio.Conn(opened)
		})
	}
	if err != nil {
		return nil, nil, err
	}
	conn, err = c.logIn(ctx, conn, as)
	return conn, socket, err
}

// dialAnonymously opens a connection to the address of c, with TLS if it has that. Any program may be at its other end. open opens the
// socket, and wrap returns the connection that lies beneath TLS.
func (c *controller) dialAnonymously(ctx context.Context, open network.DialFunc, wrap func(socket net.Conn) net.Conn) (net.Conn, error) {
	access := client.Access{TLS: c.port.proxy.o.Access.TLS}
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

// logIn logs in on a stream, or on the connection of dial. After an error, conn is closed.
func (c *controller) logIn(ctx context.Context, conn net.Conn, as login) (net.Conn, error) {
	access := c.port.proxy.access(as)
	if access.User == "" {
		return conn, nil
	}
	addr, secure := strings.CutPrefix(c.addr, address.TLSPrefix) // conn has that already
	access.OnlyTLS = access.OnlyTLS && !secure
	loggedIn, err := access.DialWith(ctx, func(context.Context, string, string) (net.Conn, error) { return conn, nil }, addr)
	if err != nil {
		conn.Close()
	}
	hasAnswered := err == nil || isRejection(err)
	if as.user == "" && hasAnswered {
		c.refusesLogin.Store(err != nil)
	}
	return loggedIn, err
}

// dialForCommands opens a socket that sends nothing after it is closed.
func (p *Proxy) dialForCommands(ctx context.Context, kind, addr string) (net.Conn, error) {
	socket, err := network.Dialer(p.o.Net)(ctx, kind, addr)
	if err == nil {
		sockets.ResetAtClose(socket)
	}
	return socket, err
}
