// Package tlsfiles configures TLS connections with certificate, key and CA certificates from
// files. When the files change, new connections use the new content, and existing ones stay
// open. Invalid content, such as a key of another certificate, is reported and not used.
//
// [CA] creates certificates.
package tlsfiles

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/attunekv/attune/internal/files/filewatch"
	"github.com/attunekv/attune/internal/files/userinput"
)

// Names are paths of PEM files. Each may be empty.
type Names struct {
	Cert string // own certificate, followed by intermediate ones
	Key  string // its key; if empty, the key is in the file Cert
	CA   string // CA certificates for verification of the other side
	// Peer is set if the other side has the same CA and verifies Cert, as server and as client. A Cert that it would
	// reject is then an error.
	Peer bool
	// PeerHosts lists host names, separated by blanks. With Peer, Cert must be valid for one of them, if there are any.
	PeerHosts string
}

// Or returns n with missing files from shared. A key belongs to its certificate, so both are
// taken together.
func (n Names) Or(shared Names) Names {
	if n.Cert == "" {
		n.Cert, n.Key = shared.Cert, cmp.Or(n.Key, shared.Key)
	}
	n.CA = cmp.Or(n.CA, shared.CA)
	return n
}

// Files is the content of such files. Its methods may be called concurrently.
type Files struct {
	// MinVersion is the oldest version of TLS that servers accept, if it is above 1.2. Set it
	// before the first call of Server.
	MinVersion uint16

	names Names
	files *filewatch.Files
	now   atomic.Pointer[content]
}

// Validity is the period in which a certificate is valid.
type Validity struct{ From, Until time.Time }

// Lifetime returns the length of the period.
func (v Validity) Lifetime() time.Duration { return v.Until.Sub(v.From) }

// content is one version of the content of the files.
type content struct {
	read     time.Time
	certs    []tls.Certificate // the own certificate; empty if there is none
	cas      *x509.CertPool    // nil without a CA file
	validity map[string]Validity
	sessions tls.ClientSessionCache
}

// Open reads the files, and reloads them when they change, until Close. report is called after each later change: with
// nil if it is in use, else with the reason. An error of the first read is returned by Open, not by Err.
func Open(names Names, report func(error)) (*Files, error) {
	f := &Files{names: names}
	var paths []string
	for _, path := range []string{names.Cert, names.Key, names.CA} {
		if path != "" {
			paths = append(paths, path)
		}
	}
	var err error
	f.files, err = filewatch.Open(f.load, report, paths...)
	return f, err
}

// Close stops the checks for changes. The current content stays in use.
func (f *Files) Close() { f.files.Close() }

// Reload reads the files now.
func (f *Files) Reload() error { return f.files.Reload() }

// Err returns what an operator must correct: the newest content of the files is not in use, or
// the certificate in use is not valid now.
func (f *Files) Err() error {
	if err := f.files.Err(); err != nil {
		return err
	}
	return f.now.Load().checkValidity(f.names.Cert)
}

// Validity returns the validity of each file. For the own certificate with its intermediate ones, it is that of the first
// to expire; for CA certificates, that of the last.
func (f *Files) Validity() map[string]Validity { return f.now.Load().validity }

// Read returns when the content in use was read.
func (f *Files) Read() time.Time { return f.now.Load().read }

// Server returns the configuration of a server: base, with the current content of the files at
// each handshake. It sets Certificates and ClientCAs; the caller sets everything else, such as
// ClientAuth. Sessions are resumed across changes, except those of clients whose certificate
// the newest CA file does not cover.
func (f *Files) Server(base *tls.Config) *tls.Config {
	base = base.Clone()
	base.MinVersion = max(base.MinVersion, f.MinVersion, tls.VersionTLS12)
	server := base.Clone()
	server.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		now := f.now.Load()
		c := base.Clone()
		c.Certificates, c.ClientCAs = now.certs, now.cas
		return c, nil
	}
	return server
}

// Client returns the configuration of one connection to a server whose certificate must be for
// host, a name or an address. Call it for each connection, as it has the current content of the
// files. Without a CA file, the system's CA certificates are used.
func (f *Files) Client(host string) *tls.Config {
	now := f.now.Load()
	return &tls.Config{
		ServerName: host, MinVersion: tls.VersionTLS12,
		Certificates: now.certs, RootCAs: now.cas, ClientSessionCache: now.sessions,
	}
}

// texts decodes raw, the content of the files that are named, and returns it by path. Editors and PowerShell may save PEM
// in other encodings.
func (n Names) texts(raw [][]byte) (map[string][]byte, error) {
	texts := make(map[string][]byte)
	for _, path := range []string{n.Cert, n.Key, n.CA} {
		if path == "" {
			continue
		}
		text, err := userinput.Text(raw[0])
		if err != nil {
			return nil, fmt.Errorf("%s must be in PEM format, but %w", path, err)
		}
		texts[path] = []byte(text)
		raw = raw[1:]
	}
	return texts, nil
}

// load parses raw, the content of the files that are named, and puts it into use if it is valid.
func (f *Files) load(raw [][]byte) error {
	c := &content{read: time.Now(), validity: make(map[string]Validity), sessions: tls.NewLRUClientSessionCache(0)}
	texts, err := f.names.texts(raw)
	if err != nil {
		return err
	}
	if f.names.Cert != "" {
		keyFile := cmp.Or(f.names.Key, f.names.Cert)
		pair, err := pair(texts[f.names.Cert], texts[keyFile])
		if err != nil {
			return fmt.Errorf("certificate %s with key %s: %w", f.names.Cert, keyFile, err)
		}
		c.certs = []tls.Certificate{pair}
		for _, der := range pair.Certificate {
			one, err := x509.ParseCertificate(der)
			if err != nil {
				return fmt.Errorf("certificate %s: %w", f.names.Cert, err)
			}
			if until := c.validity[f.names.Cert].Until; until.IsZero() || one.NotAfter.Before(until) {
				c.validity[f.names.Cert] = Validity{one.NotBefore, one.NotAfter}
			}
		}
	} else if f.names.Key != "" {
		return fmt.Errorf("key %s: there is no certificate for it", f.names.Key)
	}
	if f.names.CA != "" {
		all, err := certificates(texts[f.names.CA])
		if err != nil {
			return fmt.Errorf("CA certificates %s: %w", f.names.CA, err)
		}
		c.cas = x509.NewCertPool()
		for _, one := range all {
			c.cas.AddCert(one)
			if until := c.validity[f.names.CA].Until; one.NotAfter.After(until) {
				c.validity[f.names.CA] = Validity{one.NotBefore, one.NotAfter}
			}
		}
	}
	if f.names.Peer && c.checkValidity(f.names.Cert) == nil {
		if err := c.checkAccepted(strings.Fields(f.names.PeerHosts)); err != nil {
			return fmt.Errorf("certificate %s: other controllers with CA certificates %s would reject it: %w", f.names.Cert, f.names.CA, err)
		}
	}
	// At startup a certificate is used even outside its validity period, as there is no alternative. Later such a
	// certificate does not replace a valid one.
	if was := f.now.Load(); was != nil && was.checkValidity(f.names.Cert) == nil {
		if err := c.checkValidity(f.names.Cert); err != nil {
			return err
		}
	}
	f.now.Store(c)
	return nil
}

// pair is tls.X509KeyPair with an error that explains keys with a passphrase.
func pair(cert, key []byte) (tls.Certificate, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil && strings.Contains(string(key), "ENCRYPTED") {
		err = errors.New("the key has a passphrase, which is not supported: store it without (openssl pkey -in KEY -out NEW)")
	}
	return pair, err
}

// certificates parses all certificates of a PEM file. An invalid one is an error, as it may be
// the required one.
func certificates(text []byte) (all []*x509.Certificate, err error) {
	for {
		var block *pem.Block
		block, text = pem.Decode(text)
		if block == nil {
			break
		}
		if block.Type != "CERTIFICATE" {
			continue
		}
		one, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	if len(all) == 0 {
		return nil, errors.New("it has no certificate in PEM format")
	}
	return all, nil
}

// checkValidity returns why the certificate, which was read from file, is not valid now, or nil.
func (c *content) checkValidity(file string) error {
	if len(c.certs) == 0 {
		return nil
	}
	now := time.Now()
	if from := c.certs[0].Leaf.NotBefore; now.Before(from) {
		return fmt.Errorf("certificate %s is not valid before %s: check the clock", file, from.UTC().Format(time.RFC3339))
	}
	if until := c.validity[file].Until; now.After(until) {
		return fmt.Errorf("certificate %s has expired at %s: replace the file", file, until.UTC().Format(time.RFC3339))
	}
	return nil
}

// checkAccepted returns why peers with the same CA certificates would reject the certificate, or nil.
func (c *content) checkAccepted(hosts []string) error {
	leaf, others := c.certs[0].Leaf, x509.NewCertPool()
	for _, der := range c.certs[0].Certificate[1:] {
		one, err := x509.ParseCertificate(der)
		if err != nil {
			return err
		}
		others.AddCert(one)
	}
	for _, use := range []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth} {
		if _, err := leaf.Verify(x509.VerifyOptions{Roots: c.cas, Intermediates: others, KeyUsages: []x509.ExtKeyUsage{use}}); err != nil {
			return err
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	return For(leaf, hosts...)
}
