package tlsfiles

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"
)

// ClientOfAny is like Client, but accepts a certificate for any name. The caller checks the name.
func (f *Files) ClientOfAny() *tls.Config {
	c := f.Client("")
	c.InsecureSkipVerify = true // VerifyConnection verifies
	c.VerifyConnection = func(state tls.ConnectionState) error {
		intermediates := x509.NewCertPool()
		for _, cert := range state.PeerCertificates[1:] {
			intermediates.AddCert(cert)
		}
		cert := state.PeerCertificates[0]
		_, err := cert.Verify(x509.VerifyOptions{Roots: c.RootCAs, Intermediates: intermediates})
		if err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: state.PeerCertificates, Err: err}
		}
		return nil
	}
	return c
}

// For returns an error unless a certificate is for one of hosts.
func For(cert *x509.Certificate, hosts ...string) error {
	for _, host := range hosts {
		if cert.VerifyHostname(host) == nil {
			return nil
		}
	}
	return fmt.Errorf("it is for %q, not for %q", strings.Join(hostsOf(cert), ", "), strings.Join(hosts, " or "))
}

func hostsOf(cert *x509.Certificate) (hosts []string) {
	hosts = append(hosts, cert.DNSNames...)
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// Handshake is the first byte of every TLS connection.
const Handshake = 22

// Again returns a connection that first returns the bytes in read, which were already read from conn, and then
// continues with conn.
func Again(conn net.Conn, read ...byte) net.Conn { return &again{conn, read} }

type again struct {
	net.Conn
	read []byte
}

func (a *again) Read(p []byte) (int, error) {
	if len(a.read) > 0 && len(p) > 0 {
		n := copy(p, a.read)
		a.read = a.read[n:]
		return n, nil
	}
	return a.Conn.Read(p)
}
