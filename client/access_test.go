package client

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/attunekv/attune/client/internal/memtest"
	"github.com/attunekv/attune/internal/access/tlsfiles"
)

// encrypted returns a server that uses TLS, and the Access for it.
func encrypted(t *testing.T) (*memtest.Fake, Access) {
	t.Helper()
	until := time.Now().Add(time.Hour)
	ca, err := tlsfiles.NewCA("test", until)
	must(t, err)
	caCert, _, err := ca.PEM()
	must(t, err)
	cert, key, err := ca.Issue("server", []string{"127.0.0.1"}, time.Time{}, until)
	must(t, err)
	pair, err := tls.X509KeyPair(cert, key)
	must(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(caCert)
	f := memtest.Serve(t, "")
	f.Stop()
	f.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	f.Start()
	return f, Access{TLS: func(string) (*tls.Config, error) { return &tls.Config{RootCAs: roots}, nil }}
}

// With TLS, too, a restart fails no operation, and each connection logs in.
func TestTLSAndLogin(t *testing.T) {
	f, access := encrypted(t)
	access.User, access.Password = "shop", "a password"
	c := open(t, "tls:"+f.Addr)
	c.Access = access
	for range 3 {
		must(t, set(c, "k", "v"))
		must(t, set(c, "k", "v"))
		must(t, c.Raw(t.Context(), []byte("version\r\n"), func([]byte, []byte) bool { return false }))
		f.Stop()
		f.Start()
	}
	if _, err := c.Get("k"); err != nil {
		t.Error(err)
	}
	if item, err := c.Get("attune:auth"); err != nil || string(item.Value) != "shop a password" { // the fake ignores expiry
		t.Errorf("%v, %v", item, err)
	}
}

// A rejected login is final: no other server is tried, and nothing is sent.
func TestRejectedLogin(t *testing.T) {
	f, other := memtest.Serve(t, ""), memtest.Serve(t, "")
	reply := "CLIENT_ERROR authentication failure"
	f.Answer(func(string) string { return reply })
	c := open(t, f.Addr, other.Addr)
	c.Access.User = "shop"
	var login *LoginError
	if err := set(c, "k", "v"); !errors.As(err, &login) || login.User != "shop" || login.Reply != reply {
		t.Errorf("%v", err)
	}
	c = open(t, f.Addr, other.Addr)
	reply = "CLIENT_ERROR unauthenticated"
	if _, err := c.Get("k"); !errors.As(err, &login) || login.User != "" {
		t.Errorf("%v", err)
	}
	c = open(t, f.Addr)
	c.Access = Access{User: "shop", OnlyTLS: true}
	before := f.Seen()
	if err := set(c, "k", "v"); !errors.Is(err, ErrUnreachable) || !strings.Contains(err.Error(), "has no TLS") || f.Seen() != before {
		t.Errorf("%v", err)
	}
	if other.Seen() != 0 {
		t.Error("another server was asked")
	}
}
