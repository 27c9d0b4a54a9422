package controller

import (
	"crypto/tls"
	"net"
	"net/netip"
	"strings"

	"github.com/attunekv/attune/controller/admin"
	"github.com/attunekv/attune/internal/tlsfiles"
)

// The values of PortTLS.Mode.
const (
	TLSOff     = "off"
	TLSAccept  = "accept"  // TLS and plain text, while some still use plain text
	TLSRequire = "require" // plain text is refused
	TLSMutual  = "mutual"  // and so are clients without a certificate: for Admin
)

// PortTLS is how one port speaks TLS.
type PortTLS struct {
	Mode  string         // empty is TLSOff
	Files tlsfiles.Names // those not named are Config.TLS
}

func (p *PortTLS) on() bool { return p.Mode != "" && p.Mode != TLSOff }

// plain reports whether plain text is accepted.
func (p *PortTLS) plain() bool { return !p.on() || p.Mode == TLSAccept }

// validateTLS checks that each port has the TLS files it needs.
func (c *Config) validateTLS(bad func(key, format string, args ...any) error) error {
	for _, p := range []struct {
		key string
		of  *PortTLS
		ca  bool
	}{{"peer-tls", &c.PeerTLS, c.PeerTLS.on()}, {"admin-tls", &c.AdminTLS, c.AdminTLS.Mode == TLSMutual}} {
		files := p.of.Files.Or(c.TLS)
		if p.of.on() && files.Cert == "" {
			return bad(p.key, "needs a certificate: set tls-cert and tls-key; attune certs creates them")
		}
		if p.ca && files.CA == "" {
			return bad(p.key, "needs the CA certificates that the other side is checked with: set tls-ca")
		}
	}
	if c.AdminReadTokenFile == "" {
		return nil
	}
	if c.AdminTokenFile == "" {
		return bad("admin-read-token-file", "needs admin-token-file as well, or a client that may not read could change everything")
	}
	if _, err := admin.ReadToken(c.AdminReadTokenFile); err != nil {
		return bad("admin-read-token-file", "%v", err)
	}
	return nil
}

// secureAdmin wraps ln in TLS according to the admin settings.
func secureAdmin(ln net.Listener, p *PortTLS, open func() (*tlsfiles.Files, error)) (net.Listener, error) {
	if !p.on() {
		return ln, nil
	}
	files, err := open()
	if err != nil {
		return nil, err
	}
	base := &tls.Config{ClientAuth: tls.VerifyClientCertIfGiven} // for the log
	if p.Mode == TLSMutual {
		base.ClientAuth = tls.RequireAndVerifyClientCert
	}
	config := files.Server(base)
	if p.plain() {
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

// ConnectionState is that of a tls.Conn, for the log of admin requests.
func (c *eitherConn) ConnectionState() tls.ConnectionState {
	if secure, ok := c.inner.(*tls.Conn); ok {
		return secure.ConnectionState()
	}
	return tls.ConnectionState{}
}

// unprotected lists the ports that other machines reach and that take plain text, in a line;
// empty: there are none. plainGossip says that the gossip keys allow plain text.
func (c *Config) unprotected(plainGossip bool) string {
	var ports []string
	add := func(setting, addr string, plain bool) {
		if plain && addr != "" && !strings.HasPrefix(addr, "unix:") && !onlyLocal(addr) {
			ports = append(ports, setting+" "+addr)
		}
	}
	for _, addr := range c.Listen {
		addr, secure := splitTLS(addr)
		add("listen", addr, !secure)
	}
	if !c.Alone() {
		add("peer", c.Peer, c.PeerTLS.plain())
		add("gossip", c.Gossip, c.GossipKeyFile == "" || plainGossip)
	}
	add("admin", c.Admin, c.AdminTLS.plain())
	return strings.Join(ports, ", ")
}

// onlyLocal reports whether only this machine reaches an address.
func onlyLocal(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
