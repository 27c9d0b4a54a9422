package controller

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"
)

// handshakeTimeout is how long a client may take for its TLS handshake.
const handshakeTimeout = 10 * time.Second

// tlsListener is a listener for TLS clients.
type tlsListener struct {
	net.Listener
	conf *tls.Config
}

// splitTLS strips prefix and options from an address of the setting listen. Clients speak TLS behind
// tls:, and behind memcached's btls: and mtls:, where they never or always need a certificate.
func splitTLS(addr string) (plain string, secure bool) {
	addr, _ = splitOptions(addr)
	for _, prefix := range []string{"tls:", "btls:", "mtls:"} {
		if plain, secure = strings.CutPrefix(addr, prefix); secure {
			break
		}
	}
	return plain, secure
}

// announced returns an address of the setting listen as it is advertised to clients.
func announced(addr string) string {
	plain, secure := splitTLS(addr)
	if secure {
		return "tls:" + plain
	}
	return plain
}

// clientsAt returns whether clients need a certificate at an address of the setting listen.
func (c *Config) clientsAt(addr string) TLSClients {
	switch {
	case strings.HasPrefix(addr, "btls:"):
		return NoCertificate
	case strings.HasPrefix(addr, "mtls:"):
		return RequireCertificate
	}
	return c.TLSClients
}

// secure enables TLS on l.
func (srv *server) secure(l net.Listener, clients TLSClients) (net.Listener, error) {
	files, err := srv.certificates.ofPort(srv.env.cfg.ListenTLS)
	if err != nil {
		return nil, err
	}
	return &tlsListener{l, files.Server(&tls.Config{
		ClientAuth: clients.auth(), SessionTicketsDisabled: srv.env.cfg.DisableTLSResumption,
		// Small records are for browsers, which show the beginning of a page early.
		DynamicRecordSizingDisabled: true,
	})}, nil
}

// clientsTLS reports whether clients speak TLS at any address.
func (c *Config) clientsTLS() bool {
	return slices.ContainsFunc(c.Listen, func(a string) bool { _, secure := splitTLS(a); return secure })
}

// TLSClients says whether clients need a certificate.
type TLSClients uint8

const (
	NoCertificate       TLSClients = iota // none is requested
	OptionalCertificate                   // verified if presented
	RequireCertificate
)

func (c TLSClients) auth() tls.ClientAuthType {
	return [...]tls.ClientAuthType{tls.NoClientCert, tls.VerifyClientCertIfGiven, tls.RequireAndVerifyClientCert}[c]
}

// secured is a connection with TLS.
type secured struct {
	*tls.Conn
	at *boundary

	// more is set if received data may remain to be decrypted, and ended after EOF or a TLS error.
	more, ended bool
	reply       [1][]byte // becomes loopConn.unsent
}

// boundary is the transport below TLS: the connection or, once buffered is set, two buffers that the
// event loop fills and drains. crypto/tls survives a temporary error, and continues at the next call.
type boundary struct {
	net.Conn
	buffered bool
	in, out  []byte
}

func (b *boundary) Read(p []byte) (int, error) {
	if !b.buffered {
		return b.Conn.Read(p)
	}
	n := copy(p, b.in)
	if b.in = b.in[n:]; n == 0 {
		b.in = nil
		return 0, errWouldBlock
	}
	return n, nil
}

func (b *boundary) Write(p []byte) (int, error) {
	if !b.buffered {
		return b.Conn.Write(p)
	}
	b.out = append(b.out, p...)
	return len(p), nil
}

func (b *boundary) Close() error {
	if !b.buffered {
		return b.Conn.Close()
	}
	return nil
}

// wouldBlock is the temporary net.Error for an empty input buffer.
type wouldBlock struct{}

var errWouldBlock error = wouldBlock{}

func (wouldBlock) Error() string   { return "no input is buffered" }
func (wouldBlock) Timeout() bool   { return true }
func (wouldBlock) Temporary() bool { return true }

// handshake runs the TLS handshake of a new client. On failure it returns nil, and sends the client
// the reason as far as TLS does. At most half of all connections may be in a handshake, so that
// stalled handshakes cannot lock out clients that complete theirs.
func (srv *server) handshake(c net.Conn, conf *tls.Config) *secured {
	defer srv.handshakes.running.Add(-1)
	if srv.handshakes.running.Add(1) > int64(max(srv.env.inUse().MaxConns/2, 1)) {
		srv.counts.rejected.Add(1)
		srv.env.log.Warn("TLS connection rejected: half of max-conns are in their handshake; max-conns-per-address limits a single client", zap.String("client", c.RemoteAddr().String()))
		return nil
	}
	c.SetDeadline(time.Now().Add(handshakeTimeout))
	at := &boundary{Conn: c}
	t := tls.Server(at, conf)
	err := t.HandshakeContext(context.Background())
	var plain tls.RecordHeaderError
	switch {
	case err == nil:
		c.SetDeadline(time.Time{})
		if t.ConnectionState().DidResume {
			srv.handshakes.resumed.Add(1)
		} else {
			srv.handshakes.full.Add(1)
		}
		return &secured{Conn: t, at: at}
	case errors.Is(err, io.EOF): // a load balancer's health check
		return nil
	case errors.As(err, &plain) && plain.Conn != nil:
		io.WriteString(c, "CLIENT_ERROR this address speaks TLS only\r\n")
		err = errors.New("the client does not speak TLS: turn it on there, or use an address of listen without tls")
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = fmt.Errorf("the client did not complete it within %v", handshakeTimeout)
	case strings.HasSuffix(err.Error(), "bad record MAC"): // of TLS 1.3 clients that give up without encryption
		err = fmt.Errorf("%w: the client probably does not accept this certificate", err)
	}
	srv.handshakes.failed.Add(1)
	srv.env.log.Warn("TLS handshake failed", zap.String("client", c.RemoteAddr().String()), zap.String("address", c.LocalAddr().String()), zap.Error(err))
	return nil
}
