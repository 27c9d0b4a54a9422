package tlsfiles

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"time"
)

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

// IssueClient creates a certificate and its key for a client called name. Servers cannot use it.
func (ca *CA) IssueClient(name string, until time.Time) (cert, key []byte, err error) {
	own, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: backdated(), NotAfter: until,
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}, ca.cert, own.Public(), ca.key)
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
