package client

import (
	"bytes"
	"context"
	"errors"
	"net"
	"time"
)

// unauthenticated is the response of a server that requires a login.
const unauthenticated = "CLIENT_ERROR unauthenticated"

// conn is a connection in the pool of gomemcache, or of Raw. It is used by one goroutine at a
// time.
type conn struct {
	net.Conn // the connection to the controller with index at; ready may replace it
	client   *Client
	at       uint32 // index of the controller
	// busy is true from the start of a request until the first byte of its response is read. A client without
	// pipelining reads a response before it writes again, so a Write while busy is false begins a new request.
	busy bool
	// used is true once a response has been read. Until then, pending data may be messages that a TLS server
	// sends after the handshake, rather than an unexpected response.
	used bool
}

// Write sends part of a request. Before the first part it checks the connection.
func (cn *conn) Write(p []byte) (int, error) {
	if !cn.busy {
		if err := cn.ready(context.Background()); err != nil {
			return 0, err
		}
		cn.busy = true
	}
	n, err := cn.Conn.Write(p)
	return n, cn.lost(err)
}

// Read reads part of a response. It returns an error if the server responds with HTTP or requires a login.
func (cn *conn) Read(p []byte) (int, error) {
	n, err := cn.Conn.Read(p)
	if cn.busy {
		addr := cn.client.controllers.addrs[cn.at]
		switch {
		case bytes.HasPrefix(p[:n], []byte("HTTP/")): // no memcache response begins with that
			return 0, speaksHTTP(addr)
		case bytes.HasPrefix(p[:n], []byte(unauthenticated)):
			return 0, &LoginError{Server: addr, Reply: unauthenticated}
		}
	}
	if n > 0 {
		cn.busy, cn.used = false, true
	}
	return n, cn.lost(err)
}

// ready replaces the connection if it belongs to a controller that is no longer the current
// one, or if its server closed it while it was idle. The check costs one system call. Without
// it, a write on a dead connection would either fail needlessly or be repeated although it may
// have been executed. If the server closes the connection between this check and the request,
// the outcome is unknown: a LostError.
func (cn *conn) ready(ctx context.Context) error {
	if cn.at == cn.client.controllers.current.Load() && (!cn.used || alive(cn.Conn)) {
		return nil
	}
	fresh, err := cn.client.connect(ctx)
	if err != nil {
		return err
	}
	cn.Conn.Close()
	cn.Conn, cn.at, cn.used = fresh.Conn, fresh.at, false
	return cn.extendDeadline()
}

// extendDeadline sets the connection's deadline to Timeout from now.
func (cn *conn) extendDeadline() error {
	return cn.SetDeadline(time.Now().Add(cn.client.timeout()))
}

// lost turns a failure of the connection into a LostError and switches to the next controller. If this client
// closed the connection itself, the controller has not failed, and err is returned unchanged.
func (cn *conn) lost(err error) error {
	if err == nil || errors.Is(err, net.ErrClosed) {
		return err
	}
	cn.client.controllers.failed(cn.at)
	return &LostError{cn.client.controllers.addrs[cn.at], err}
}
