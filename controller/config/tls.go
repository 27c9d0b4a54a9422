package config

import (
	"crypto/tls"
	"strings"

	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/internal/transport/address"
)

// The values of PortTLS.Mode.
const (
	TLSOff     = "off"
	TLSAccept  = "accept"  // both TLS and plain text, while some clients or peers still use plain text
	TLSRequire = "require" // plain text is refused
	TLSMutual  = "mutual"  // clients also need a certificate; only for Admin
)

// PortTLS holds the TLS settings of one port.
type PortTLS struct {
	Mode  string         // empty is TLSOff
	Files tlsfiles.Names // empty names default to Config.TLS
}

// On reports whether the port accepts TLS.
func (p *PortTLS) On() bool { return p.Mode != "" && p.Mode != TLSOff }

// Plain reports whether plain text is accepted.
func (p *PortTLS) Plain() bool { return !p.On() || p.Mode == TLSAccept }

// validateTLS checks that the peer and admin ports have the TLS files they need, and checks admin-read-token-file.
func (c *Config) validateTLS() error {
	for _, p := range []struct {
		key string
		of  *PortTLS
		ca  bool
	}{{"peer-tls", &c.PeerTLS, c.PeerTLS.On()}, {"admin-tls", &c.AdminTLS, c.AdminTLS.Mode == TLSMutual}} {
		files := p.of.Files.Or(c.TLS)
		if p.of.On() && files.Cert == "" {
			return invalid(p.key, "needs a certificate: set tls-cert and tls-key; attune certs creates them")
		}
		if p.ca && files.CA == "" {
			return invalid(p.key, "needs the CA certificates that the other side is checked with: set tls-ca")
		}
	}
	if c.AdminReadTokenFile == "" {
		return nil
	}
	if c.AdminTokenFile == "" {
		return invalid("admin-read-token-file", "needs admin-token-file as well, or a client that may not read could change everything")
	}
	if _, err := ReadToken(c.AdminReadTokenFile); err != nil {
		return invalid("admin-read-token-file", "%v", err)
	}
	return nil
}

// Unprotected lists, in one line, the ports that other machines can reach and that accept plain text. It returns "" if
// there are none. plainGossip says that the gossip keys allow plain text.
func (c *Config) Unprotected(plainGossip bool) string {
	var ports []string
	add := func(setting, addr string, plain bool) {
		if plain && addr != "" && !address.Of(addr).IsLocal() {
			ports = append(ports, setting+" "+addr)
		}
	}
	for _, addr := range c.Listen {
		addr, secure := SplitTLS(addr)
		add("listen", addr, !secure)
	}
	if !c.Alone() {
		add("peer", c.Peer, c.PeerTLS.Plain())
		add("gossip", c.Gossip, c.GossipKeyFile == "" || plainGossip)
	}
	add("admin", c.Admin, c.AdminTLS.Plain())
	return strings.Join(ports, ", ")
}

// TLSClients says whether clients need a certificate.
type TLSClients uint8

// The values of TLSClients.
const (
	NoCertificate       TLSClients = iota // none is requested
	OptionalCertificate                   // verified if presented
	RequireCertificate                    // the handshake fails without a valid one
)

// Auth returns the corresponding policy of package tls.
func (c TLSClients) Auth() tls.ClientAuthType {
	return [...]tls.ClientAuthType{tls.NoClientCert, tls.VerifyClientCertIfGiven, tls.RequireAndVerifyClientCert}[c]
}
