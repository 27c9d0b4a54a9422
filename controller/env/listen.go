package env

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/transport/address"
	"github.com/attunekv/attune/internal/transport/lookup"
)

// Listen opens a listener at addr, on the simulated network if the hooks have one. setting is the name of the flag that
// addr comes from, for error messages.
func (e *Env) Listen(addr, setting string) (net.Listener, error) {
	if e.Config.Hooks.Net != nil {
		return e.Config.Hooks.Net.Listen(addr)
	}
	return Listen(addr, setting)
}

// Listen opens a listener at addr, which is host:port or unix:PATH. setting is the name of the flag that addr comes
// from, for error messages.
func Listen(addr, setting string) (net.Listener, error) {
	at, err := address.Parse(lookup.ListenAddr(addr))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", setting, err)
	}
	return ListenOn(net.ListenConfig{}, at.Network(), at.Target(), setting)
}

// ListenOn is like [Listen], but takes the arguments of net.Listen. A unix socket on which no process answers was left
// behind by a killed process, and is replaced.
func ListenOn(options net.ListenConfig, network, target, setting string) (net.Listener, error) {
	l, err := options.Listen(context.Background(), network, target)
	if err != nil && network == "unix" {
		if c, dialErr := net.Dial(network, target); dialErr == nil {
			c.Close()
			return nil, fmt.Errorf("unix:%s: another process is listening there", target)
		}
		if st, statErr := os.Lstat(target); statErr == nil && st.Mode()&os.ModeSocket != 0 {
			os.Remove(target)
			l, err = options.Listen(context.Background(), network, target)
		}
	}
	if errors.Is(err, syscall.EADDRINUSE) {
		err = fmt.Errorf("%w; choose another address with --%s, or stop what uses this one", err, setting)
	}
	return l, err
}

// SecureAdmin wraps ln in TLS according to the admin settings.
func SecureAdmin(ln net.Listener, p *config.PortTLS, open func() (*tlsfiles.Files, error)) (net.Listener, error) {
	if !p.On() {
		return ln, nil
	}
	files, err := open()
	if err != nil {
		return nil, err
	}
	base := &tls.Config{ClientAuth: tls.VerifyClientCertIfGiven} // an optional certificate names the client in the log
	if p.Mode == config.TLSMutual {
		base.ClientAuth = tls.RequireAndVerifyClientCert
	}
	config := files.Server(base)
	if p.Plain() {
		return &eitherListener{ln, config}, nil
	}
	return tls.NewListener(ln, config), nil
}

// eitherListener accepts connections that speak TLS or plain text.
type eitherListener struct {
	net.Listener
	config *tls.Config
}

func (l *eitherListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &eitherConn{Conn: conn, config: l.config}, nil
}

// eitherConn detects TLS or plain text at the first read, which is the server's first use of a
// connection.
type eitherConn struct {
	net.Conn
	config *tls.Config
	inner  net.Conn // nil before the first byte
}

func (c *eitherConn) Read(p []byte) (int, error) {
	if c.inner == nil {
		var first [1]byte
		if _, err := c.Conn.Read(first[:]); err != nil {
			return 0, err
		}
		c.inner = tlsfiles.Again(c.Conn, first[0])
		if first[0] == tlsfiles.Handshake {
			c.inner = tls.Server(c.inner, c.config)
		}
	}
	return c.inner.Read(p)
}

func (c *eitherConn) Write(p []byte) (int, error) { return c.inner.Write(p) }

// ConnectionState returns the TLS state for the log of admin requests. It is zero for plain text.
func (c *eitherConn) ConnectionState() tls.ConnectionState {
	if secure, ok := c.inner.(*tls.Conn); ok {
		return secure.ConnectionState()
	}
	return tls.ConnectionState{}
}

// BoundAddr returns the address of l in the format of the settings.
func BoundAddr(l net.Listener) string {
	if l.Addr().Network() == "unix" {
		return "unix:" + l.Addr().String()
	}
	return l.Addr().String()
}
