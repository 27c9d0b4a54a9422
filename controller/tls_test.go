package controller

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/attunekv/attune/controller/config"
	"github.com/attunekv/attune/internal/access/tlsfiles"
	"github.com/attunekv/attune/test/attunetest"
)

// pki is a CA, with a certificate for a controller on this machine.
type pki struct {
	t     testing.TB
	dir   string
	ca    *tlsfiles.CA
	names tlsfiles.Names
}

func newPKI(t testing.TB) *pki {
	t.Helper()
	ca, err := tlsfiles.NewCA("test", time.Now().Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	p := &pki{t: t, dir: t.TempDir(), ca: ca}
	cert, _, err := ca.PEM()
	if err != nil {
		t.Fatal(err)
	}
	p.names = p.issue("server", time.Time{}, time.Now().Add(time.Hour))
	p.names.CA = p.write("ca.crt", cert)
	return p
}

func (p *pki) write(name string, b []byte) string {
	p.t.Helper()
	path := filepath.Join(p.dir, name)
	if err := os.WriteFile(path, b, 0o600); err != nil {
		p.t.Fatal(err)
	}
	return path
}

// issue writes a certificate for 127.0.0.1.
func (p *pki) issue(name string, from, until time.Time) tlsfiles.Names {
	p.t.Helper()
	cert, key, err := p.ca.Issue(name, []string{"127.0.0.1"}, from, until)
	if err != nil {
		p.t.Fatal(err)
	}
	return tlsfiles.Names{Cert: p.write(name+".crt", cert), Key: p.write(name+".key", key)}
}

// config is that of a node whose first address speaks TLS, and whose second one is plain.
func (p *pki) config() Config {
	cfg := testConfig(p.t)
	cfg.Listen = []string{"tls:127.0.0.1:0", "127.0.0.1:0"}
	cfg.TLS = p.names
	return cfg
}

// client is the configuration of a client that trusts the CA, with a certificate if it is to
// have one.
func (p *pki) client(own tlsfiles.Names) *tls.Config {
	p.t.Helper()
	own.CA = p.names.CA
	f, err := tlsfiles.Open(own, func(error) {})
	if err != nil {
		p.t.Fatal(err)
	}
	defer f.Close()
	return f.Client("127.0.0.1")
}

// dial connects to a node that config was made for; conf may be nil.
func (p *pki) dial(t testing.TB, n *Node, conf *tls.Config) *client {
	t.Helper()
	if conf == nil {
		conf = p.client(tlsfiles.Names{})
	}
	addr, _ := config.SplitTLS(n.Addrs()[0])
	c, err := tls.Dial("tcp", addr, conf)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	c.SetDeadline(time.Now().Add(patience))
	return &client{Conn: c, r: bufio.NewReaderSize(c, 64<<10), t: t}
}

// plain connects to the address without TLS.
func plain(t testing.TB, n *Node) *client {
	t.Helper()
	return dialAddr(t, n.Addrs()[1])
}

// TestTLS has clients of every kind of connection, engine and backend do what they do without.
func TestTLS(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	eachDriver(t, func(t *testing.T, cfg Config) {
		own := p.config()
		cfg.Listen, cfg.TLS = own.Listen, own.TLS
		cfg.MaxItemSize = 2 << 20
		n := start(t, cfg)
		c, beside := p.dial(t, n, nil), plain(t, n)
		for _, size := range []int{0, 1, 100, 20 << 10, 40 << 10, 2 << 20} { // one record, several, and by reference
			value := pattern(size, size)
			c.set("k", value)
			if got := c.get("k"); !bytes.Equal(got, value) {
				t.Errorf("%d bytes come back as %d others", size, len(got))
			}
			if got := beside.get("k"); !bytes.Equal(got, value) {
				t.Errorf("%d bytes are %d others without TLS", size, len(got))
			}
		}
		// More than fits into any buffer, both ways, from a client that reads late.
		value := pattern(8<<10, 1)
		c.set("k", value)
		const times = 300
		sent := make(chan error, 1)
		go func() {
			_, err := io.WriteString(c, strings.Repeat(fmt.Sprintf("set j 0 0 %d\r\n%s\r\nget k\r\n", len(value), value), times))
			sent <- err
		}()
		for range times {
			c.want(fmt.Sprintf("STORED\r\nVALUE k 0 %d\r\n%s\r\nEND\r\n", len(value), value))
		}
		if err := <-sent; err != nil {
			t.Fatal(err)
		}
		// Small records, of which many are in one read; and an answer that is detached.
		for i := range 200 {
			c.send(fmt.Sprintf("set key%d 0 0 1\r\nx\r\n", i))
		}
		c.want(strings.Repeat("STORED\r\n", 200))
		c.send("lru_crawler metadump all\r\nmn\r\n")
		c.want("OK\r\n")
		keys := 0
		for c.line() != "END" {
			keys++
		}
		if keys != 202 {
			t.Errorf("%d keys, want 202", keys)
		}
		c.want("MN\r\n")
		// A client that has said goodbye is answered all the same.
		last := p.dial(t, n, nil)
		last.send("get key1\r\n")
		if err := last.Conn.(*tls.Conn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		last.want("VALUE key1 0 1\r\nx\r\nEND\r\n")
		last.end()
		beside.Close()
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
		c.end() // without an error: the node has said goodbye
	})
}

func TestClientCertificates(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	later := time.Now().Add(time.Hour)
	own, expired, early := p.issue("client", time.Time{}, later), p.issue("expired", time.Now().Add(-time.Hour), time.Now().Add(-time.Minute)), p.issue("early", time.Now().Add(30*time.Minute), later)
	foreign := newPKI(t).issue("foreign", time.Time{}, later)
	for _, c := range []struct {
		clients config.TLSClients
		at      string // prefix of the address
		show    tlsfiles.Names
		ok      bool
	}{
		{config.NoCertificate, "tls", tlsfiles.Names{}, true},
		{config.NoCertificate, "tls", foreign, true}, // it is not requested
		{config.OptionalCertificate, "tls", tlsfiles.Names{}, true},
		{config.OptionalCertificate, "tls", own, true},
		{config.OptionalCertificate, "tls", foreign, false},
		{config.RequireCertificate, "tls", own, true},
		{config.RequireCertificate, "tls", tlsfiles.Names{}, false},
		{config.RequireCertificate, "tls", foreign, false},
		{config.RequireCertificate, "tls", expired, false},
		{config.RequireCertificate, "tls", early, false},
		// An address may have a rule of its own.
		{config.RequireCertificate, "btls", tlsfiles.Names{}, true},
		{config.NoCertificate, "mtls", own, true},
		{config.NoCertificate, "mtls", tlsfiles.Names{}, false},
		{config.NoCertificate, "mtls", foreign, false},
	} {
		cfg := p.config()
		cfg.TLSClients, cfg.Listen[0] = c.clients, c.at+":127.0.0.1:0"
		n := start(t, cfg)
		conf := p.client(tlsfiles.Names{})
		if c.show.Cert != "" {
			pair, err := tls.LoadX509KeyPair(c.show.Cert, c.show.Key)
			if err != nil {
				t.Fatal(err)
			}
			conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil } // whatever the server wants
		}
		d := p.dial(t, n, conf)
		io.WriteString(d, "mn\r\n")
		line, err := d.r.ReadString('\n')
		if ok := line == "MN\r\n"; ok != c.ok || (!ok && !strings.Contains(err.Error(), "remote error: tls: ")) {
			t.Errorf("%d at %s with %s: %q, %v; want %v", c.clients, c.at, filepath.Base(c.show.Cert), line, err, c.ok)
		}
		n.Close(context.Background())
	}
}

func TestResumption(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	for _, disabled := range []bool{false, true} {
		cfg := p.config()
		cfg.DisableTLSResumption = disabled
		n := start(t, cfg)
		conf := p.client(tlsfiles.Names{})
		conf.ClientSessionCache = tls.NewLRUClientSessionCache(0)
		for again := range 2 {
			c := p.dial(t, n, conf)
			c.ask("mn\r\n", "MN\r\n")
			if got, want := c.Conn.(*tls.Conn).ConnectionState().DidResume, again == 1 && !disabled; got != want {
				t.Errorf("disabled %v, connection %d: resumed %v, want %v", disabled, again, got, want)
			}
			c.Close()
		}
	}
}

// TestWrongClients has them tell what is wrong, on both sides, while others are served.
func TestWrongClients(t *testing.T) {
	t.Parallel()
	p, other := newPKI(t), newPKI(t)
	cfg := p.config()
	core, logs := observer.New(zap.WarnLevel)
	cfg.Log = zap.New(core)
	n := start(t, cfg)
	addr, _ := config.SplitTLS(n.Addrs()[0])
	half := dialAddr(t, addr)
	half.send("\x16\x03\x01\x02\x00\x01") // and no more
	good, beside := p.dial(t, n, nil), plain(t, n)

	logged := func(want string) {
		t.Helper()
		attunetest.Eventually(t, want, func() bool {
			for _, e := range logs.TakeAll() {
				if text := e.Message + " " + errorOf(e); strings.Contains(text, want) {
					return true
				}
			}
			return false
		})
	}
	c := dialAddr(t, addr)
	c.ask("get a\r\n", "CLIENT_ERROR this address speaks TLS only\r\n")
	c.end()
	logged("the client does not speak TLS")
	if _, err := tls.Dial("tcp", n.Addrs()[1], p.client(tlsfiles.Names{})); err == nil || !strings.Contains(err.Error(), "does not look like a TLS handshake") {
		t.Errorf("TLS to a plain address: %v", err)
	}
	logged("a client speaks TLS to an address without")
	if _, err := tls.Dial("tcp", addr, other.client(tlsfiles.Names{})); err == nil || !strings.Contains(err.Error(), "unknown authority") {
		t.Errorf("a client of another CA: %v", err)
	}
	logged("TLS handshake failed")
	wrong := p.client(tlsfiles.Names{})
	wrong.ServerName = "example.com"
	if _, err := tls.Dial("tcp", addr, wrong); err == nil || !strings.Contains(err.Error(), "example.com") {
		t.Errorf("a client that looks for another name: %v", err)
	}
	good.ask("mn\r\n", "MN\r\n")
	beside.ask("mn\r\n", "MN\r\n")
	if n.server.Stats().FullHandshakes != 1 {
		t.Errorf("%d handshakes succeeded, want 1", n.server.Stats().FullHandshakes)
	}
}

func errorOf(e observer.LoggedEntry) string {
	err, _ := e.ContextMap()["error"].(string)
	return err
}

func TestCertificateIsExchanged(t *testing.T) {
	t.Parallel()
	p := newPKI(t)
	n := start(t, p.config())
	old := p.dial(t, n, nil)
	old.ask("mn\r\n", "MN\r\n")
	was := old.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0]
	p.issue("server", time.Time{}, time.Now().Add(2*time.Hour))
	attunetest.Eventually(t, "a client sees the new certificate", func() bool {
		c := p.dial(t, n, nil)
		defer c.Close()
		return !c.Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Equal(was)
	})
	old.ask("mn\r\n", "MN\r\n")

	// memcached's command for scripts that do not want to wait.
	p.issue("server", time.Time{}, time.Now().Add(3*time.Hour))
	began := time.Now()
	old.ask("refresh_certs\r\nmn\r\n", "OK\r\nMN\r\n")
	if age, err := strconv.Atoi(old.stats("")["time_since_server_cert_refresh"]); err != nil || age > 1+int(time.Since(began).Seconds()) {
		t.Errorf("after refresh_certs the age of the files is %d, %v", age, err)
	}
	if got := p.dial(t, n, nil).Conn.(*tls.Conn).ConnectionState().PeerCertificates[0].NotAfter; time.Until(got) < 2*time.Hour {
		t.Errorf("after refresh_certs the certificate is one that expires at %v", got)
	}
	p.write("server.key", nil)
	old.ask("refresh_certs\r\n", "Error loading the TLS files: see the log of this controller\r\n")
	p.dial(t, n, nil).ask("mn\r\n", "MN\r\n")
	dial(t, start(t, testConfig(t))).ask("refresh_certs\r\n", "Error TLS not enabled\r\n")
}

func TestIdleTLSConnectionsKeepNoResponse(t *testing.T) {
	const clients, size = 40, 1 << 20
	p := newPKI(t)
	n, value := start(t, p.config()), pattern(size, 1)
	plain(t, n).set("big", value)
	before := heapInUse()
	for range clients {
		if got := p.dial(t, n, nil).get("big"); string(got) != string(value) {
			t.Fatalf("got %d other bytes", len(got))
		}
	}
	if grown := heapInUse() - before; grown > clients*size/2 {
		t.Errorf("%d idle clients hold %d MiB of heap", clients, grown>>20)
	}
}
