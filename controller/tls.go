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

// tlsListener is one whose clients speak TLS.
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

// announced is an address of the setting listen as clients are told it.
func announced(addr string) string {
	plain, secure := splitTLS(addr)
	if secure {
		return "tls:" + plain
	}
	return plain
}

// clientsAt says whether clients need a certificate at an address of the setting listen.
func (c *Config) clientsAt(addr string) TLSClients {
	switch {
	case strings.HasPrefix(addr, "btls:"):
		return NoCertificate
	case strings.HasPrefix(addr, "mtls:"):
		return RequireCertificate
	}
	return c.TLSClients
}

// secure has clients of l speak TLS.
func (n *Node) secure(l net.Listener, clients TLSClients) (net.Listener, error) {
	files, err := n.tlsFiles(n.cfg.ListenTLS)
	if err != nil {
		return nil, err
	}
	return &tlsListener{l, files.Server(&tls.Config{
		ClientAuth: clients.auth(), SessionTicketsDisabled: n.cfg.DisableTLSResumption,
		// Small records are for browsers, which show the beginning of a page early.
		DynamicRecordSizingDisabled: true,
	})}, nil
}

// clientsTLS reports whether clients speak TLS at any address.
func (n *Node) clientsTLS() bool {
	return slices.ContainsFunc(n.cfg.Listen, func(a string) bool { _, secure := splitTLS(a); return secure })
}

// TLSClients says whether clients need a certificate.
type TLSClients uint8

const (
	NoCertificate       TLSClients = iota // none is asked for
	OptionalCertificate                   // one that is shown must be valid
	RequireCertificate
)

func (c TLSClients) auth() tls.ClientAuthType {
	return [...]tls.ClientAuthType{tls.NoClientCert, tls.VerifyClientCertIfGiven, tls.RequireAndVerifyClientCert}[c]
}

// secured is a connection with TLS.
type secured struct {
	*tls.Conn
	at *boundary

	// more says that the client may have sent something that was not decrypted yet, and ended
	// that it will send nothing more, or nothing that makes sense.
	more, ended bool
	reply       [1][]byte // becomes loopConn.unsent
}

// boundary is where TLS meets the network: the connection, or once it is apart two buffers
// that somebody else fills and empties. TLS takes an error that is temporary for what it is,
// and goes on when it is asked again.
type boundary struct {
	net.Conn
	apart   bool
	in, out []byte
}

func (b *boundary) Read(p []byte) (int, error) {
	if !b.apart {
		return b.Conn.Read(p)
	}
	n := copy(p, b.in)
	if b.in = b.in[n:]; n == 0 {
		b.in = nil
		return 0, errNothingCame
	}
	return n, nil
}

func (b *boundary) Write(p []byte) (int, error) {
	if !b.apart {
		return b.Conn.Write(p)
	}
	b.out = append(b.out, p...)
	return len(p), nil
}

func (b *boundary) Close() error {
	if !b.apart {
		return b.Conn.Close()
	}
	return nil
}

// nothingCame is a net.Error.
type nothingCame struct{}

var errNothingCame error = nothingCame{}

func (nothingCame) Error() string   { return "nothing more has come yet" }
func (nothingCame) Timeout() bool   { return true }
func (nothingCame) Temporary() bool { return true }

// shake has a client that has just connected shake hands. It returns nil if that fails, and
// tells the client why as far as TLS does. At most half of all connections may be at it, so that
// who holds half a handshake open keeps out nobody who is past it.
func (n *Node) shake(c net.Conn, conf *tls.Config) *secured {
	defer n.shaking.Add(-1)
	if n.shaking.Add(1) > int64(max(n.inUse().MaxConns/2, 1)) {
		n.rejectedConns.Add(1)
		n.log.Warn("TLS connection rejected: half of max-conns are in their handshake; max-conns-per-address limits a single client", zap.String("client", c.RemoteAddr().String()))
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
			n.handshakes.resumed.Add(1)
		} else {
			n.handshakes.full.Add(1)
		}
		return &secured{Conn: t, at: at}
	case errors.Is(err, io.EOF): // a load balancer looks whether somebody listens
		return nil
	case errors.As(err, &plain) && plain.Conn != nil:
		io.WriteString(c, "CLIENT_ERROR this address speaks TLS only\r\n")
		err = errors.New("the client does not speak TLS: turn it on there, or use an address of listen without tls")
	case errors.Is(err, os.ErrDeadlineExceeded):
		err = fmt.Errorf("the client did not complete it within %v", handshakeTimeout)
	case strings.HasSuffix(err.Error(), "bad record MAC"): // of TLS 1.3 clients that give up without encryption
		err = fmt.Errorf("%w: the client probably does not accept this certificate", err)
	}
	n.handshakes.failed.Add(1)
	n.log.Warn("TLS handshake failed", zap.String("client", c.RemoteAddr().String()), zap.String("address", c.LocalAddr().String()), zap.Error(err))
	return nil
}
