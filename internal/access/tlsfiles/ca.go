package tlsfiles

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"net"
	"time"
)

// CA issues certificates for servers and clients.
type CA struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

// NewCA creates a CA with that name, valid from now on.
func NewCA(name string, until time.Time) (*CA, error) {
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: backdated(), NotAfter: until,
		IsCA: true, BasicConstraintsValid: true, MaxPathLenZero: true,
		KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &CA{cert, key}, err
}

// ParseCA returns the CA of a certificate and its key, in PEM format.
func ParseCA(cert, key []byte) (*CA, error) {
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, err
	}
	private, ok := pair.PrivateKey.(*ecdsa.PrivateKey)
	if !ok || !pair.Leaf.IsCA {
		return nil, errors.New("this CA was not created by attune certs")
	}
	return &CA{pair.Leaf, private}, nil
}

// Expires returns the end of the CA's validity.
func (ca *CA) Expires() time.Time { return ca.cert.NotAfter }

// backdated returns the beginning of the validity of new certificates. It is an hour ago, because clocks differ.
func backdated() time.Time { return time.Now().Add(-time.Hour) }

// PEM returns the certificate and key of the CA itself.
func (ca *CA) PEM() (cert, key []byte, err error) {
	key, err = keyPEM(ca.key)
	return certPEM(ca.cert.Raw), key, err
}

// Issue creates a certificate and its key for a server and client called name, which is reached
// at hosts: names or addresses. A zero from means now.
func (ca *CA) Issue(name string, hosts []string, from, until time.Time) (cert, key []byte, err error) {
	if from.IsZero() {
		from = backdated()
	}
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: from, NotAfter: until,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}
	for _, host := range hosts {
		if ip := net.ParseIP(host); ip != nil {
			template.IPAddresses = append(template.IPAddresses, ip)
		} else {
			template.DNSNames = append(template.DNSNames, host)
		}
	}
	return ca.sign(template)
}

// IssueClient creates a certificate and its key for a client called name. Servers cannot use it.
func (ca *CA) IssueClient(name string, until time.Time) (cert, key []byte, err error) {
	return ca.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: backdated(), NotAfter: until,
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	})
}

// sign creates a key, and a certificate for it from a template. Both are in PEM format.
func (ca *CA) sign(template *x509.Certificate) (cert, key []byte, err error) {
	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.cert, own.Public(), ca.key)
	if err != nil {
		return nil, nil, err
	}
	key, err = keyPEM(own)
	return certPEM(der), key, err
}

// Hosts returns the names and addresses in a certificate in PEM format.
func Hosts(cert []byte) ([]string, error) {
	all, err := certificates(cert)
	if err != nil {
		return nil, err
	}
	return hostsOf(all[0]), nil
}

func certPEM(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func keyPEM(key *ecdsa.PrivateKey) ([]byte, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), err
}
