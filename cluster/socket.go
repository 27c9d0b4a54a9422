package cluster

import (
	"crypto/tls"
	"net"
	"time"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/transport/rawio"
)

const (
	connectTimeout   = 2 * time.Second
	handshakeTimeout = 2 * time.Second
	// deadAfter is how long a peer may leave bytes unacknowledged before its connection
	// is closed.
	deadAfter = 5 * time.Second
	// stuckAfter replaces deadAfter for a stream, whose receiver may be busy processing.
	stuckAfter = time.Minute
	// congestedBytes is the backlog above which a connection counts as congested.
	congestedBytes = 128 << 10
)

const readSize = 64 << 10

// keepAlive detects a dead peer on an idle connection.
var keepAlive = net.KeepAliveConfig{Enable: true, Idle: 2 * time.Second, Interval: time.Second, Count: 3}

// TLS protects connections between peer ports. Both ends need a certificate that is signed by
// a CA in Files and names the controller, or the host of its peer address.
type TLS struct {
	// Files has certificate, key and CA certificates. With nil, connections are plain text.
	Files *tlsfiles.Files
	// Required rejects peers without TLS. Otherwise TLS is used with peers that accept it, and
	// plain text with the others.
	Required bool
}

// socket is a connection between peer ports, with or without TLS. Close does not send TLS's
// close_notify, which could block on a peer that does not read: frames have a length, so
// truncation is detected anyway.
type socket struct {
	net.Conn           // a TCP connection, or a tunnel
	relay    string    // the name of the controller that relays an accepted connection; "" if it is direct
	tls      *tls.Conn // set before the connection is shared; nil: plain text
}

func (s *socket) Read(b []byte) (int, error) {
	if s.tls != nil {
		return s.tls.Read(b)
	}
	return s.Conn.Read(b)
}

func (s *socket) Write(b []byte) (int, error) {
	if s.tls != nil {
		return s.tls.Write(b)
	}
	return s.Conn.Write(b)
}

// underlyingConn returns the connection that the network has opened for conn, without the wrappers around it.
func underlyingConn(conn net.Conn) net.Conn {
	if s, ok := conn.(*socket); ok {
		conn = s.Conn
	}
	return rawio.Unwrap(conn)
}

// tcpOf returns the TCP connection below conn, or nil.
func tcpOf(conn net.Conn) *net.TCPConn {
	tcp, _ := underlyingConn(conn).(*net.TCPConn)
	return tcp
}

// waitClosed returns when either side closes a connection on which the peer has nothing to send, or
// when the peer sends something nevertheless.
func waitClosed(conn net.Conn) {
	var b [1]byte
	conn.Read(b[:])
}
